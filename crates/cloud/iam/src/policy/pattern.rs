//! Strings with wildcards and policy variables.

use std::borrow::Cow;

use casemate_database::allocation;

use super::Budget;
use super::evaluation::{Evaluation, selects_by_name};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token {
    Literal(char),
    AnyOne,
    AnyRun,
}

impl Token {
    fn of(symbol: char) -> Self {
        match symbol {
            '?' => Self::AnyOne,
            '*' => Self::AnyRun,
            other => Self::Literal(other),
        }
    }

    pub(super) fn symbol(self) -> char {
        match self {
            Self::AnyOne => '?',
            Self::AnyRun => '*',
            Self::Literal(symbol) => symbol,
        }
    }
}

/// The memory of a list, without what its elements point to.
pub(super) const fn list_bytes<T>(list: &Vec<T>) -> usize {
    allocation(list.capacity() * size_of::<T>())
}

pub(super) const fn text_bytes(text: &String) -> usize {
    allocation(text.capacity())
}

pub(super) fn tokens(text: &str) -> Vec<Token> {
    text.chars().map(Token::of).collect()
}

/// Lower case, without the final form of sigma, which depends on the position in a word.
pub(super) fn fold(symbol: char) -> impl Iterator<Item = char> + Clone {
    if symbol == 'ς' { 'σ' } else { symbol }.to_lowercase()
}

pub(super) fn fold_tokens(pattern: &[Token]) -> Vec<Token> {
    let mut folded = Vec::with_capacity(pattern.len());
    for token in pattern {
        match token {
            Token::Literal(symbol) => folded.extend(fold(*symbol).map(Token::Literal)),
            wildcard => folded.push(*wildcard),
        }
    }
    folded
}

/// A pattern in which `*` is any run of characters and `?` is any one.
pub struct Wildcard(Vec<Token>);

impl Wildcard {
    /// Every text is a valid pattern.
    #[must_use]
    pub fn new(pattern: &str) -> Self {
        Self(tokens(pattern))
    }

    /// Whether all of `text` matches.
    #[must_use]
    pub fn matches(&self, text: &str, budget: &Budget) -> bool {
        matches(&self.0, text.chars(), budget)
    }
}

/// Backtracks only to the last `*`, so the time is at most the product of the lengths.
pub(super) fn matches(
    mut pattern: &[Token],
    mut text: impl Iterator<Item = char> + Clone,
    budget: &Budget,
) -> bool {
    let (mut retry, mut steps, mut limit) = (None, 2, budget.next_batch());
    let matched = loop {
        steps += 1;
        if steps >= limit {
            if !budget.spend(steps) {
                return false;
            }
            (steps, limit) = (0, budget.next_batch());
        }
        if let [Token::AnyRun, rest @ ..] = pattern {
            if rest.is_empty() {
                break true;
            }
            (pattern, retry) = (rest, Some((rest, text.clone())));
            continue;
        }
        let Some(symbol) = text.next() else { break pattern.is_empty() };
        match (pattern, &mut retry) {
            ([first, rest @ ..], _) if [Token::AnyOne, Token::Literal(symbol)].contains(first) => {
                pattern = rest;
            }
            (_, Some((after_run, start))) => {
                start.next();
                (pattern, text) = (*after_run, start.clone());
            }
            (_, None) => break false,
        }
    };
    budget.spend(steps);
    matched
}

/// Why a template has no text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unresolved {
    /// A variable has no value.
    Missing,
    /// A variable names a tag or context pair whose spellings have different values.
    Ambiguous,
}

#[derive(Debug)]
struct Variable {
    /// Where in the tokens the value is inserted.
    position: usize,
    key: String,
    default: Option<String>,
}

#[derive(Debug)]
pub(super) struct Template {
    tokens: Vec<Token>,
    variables: Vec<Variable>,
}

impl Template {
    pub(super) fn parse(mut text: &str, with_variables: bool) -> Result<Self, String> {
        let mut template = Self { tokens: Vec::new(), variables: Vec::new() };
        while let Some((before, rest)) = text.split_once("${").filter(|_| with_variables) {
            let (inner, after) = rest.split_once('}').ok_or("a policy variable is not closed")?;
            template.tokens.extend(tokens(before));
            text = after;
            if ["*", "?", "$"].contains(&inner) {
                template.tokens.extend(inner.chars().map(Token::Literal));
                continue;
            }
            let (key, default) = match inner.split_once(',') {
                Some((key, quoted)) => {
                    let default =
                        quoted.trim().strip_prefix('\'').and_then(|s| s.strip_suffix('\''));
                    (key, Some(default.ok_or("a variable's default must be in single quotes")?))
                }
                None => (inner, None),
            };
            template.variables.push(Variable {
                position: template.tokens.len(),
                key: key.trim().to_lowercase(),
                default: default.map(str::to_owned),
            });
        }
        template.tokens.extend(tokens(text));
        Ok(template)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let texts = self.variables.iter().flat_map(|it| it.default.iter().chain([&it.key]));
        list_bytes(&self.tokens)
            + list_bytes(&self.variables)
            + texts.map(text_bytes).sum::<usize>()
    }

    pub(super) fn has_variable(&self, key: &str) -> bool {
        self.variables.iter().any(|it| it.key == key)
    }

    /// The pattern with `*` in place of each variable that can have a value. A placeholder of
    /// CloudFormation, such as `${AWS::Region}`, cannot.
    pub(super) fn outline(&self) -> Vec<Token> {
        let (mut outline, mut copied) = (Vec::new(), 0);
        for variable in &self.variables {
            outline.extend_from_slice(&self.tokens[copied..variable.position]);
            if variable.key.starts_with("aws::") && variable.default.is_none() {
                outline.extend(format!("${{{}}}", variable.key).chars().map(Token::Literal));
            } else {
                outline.push(Token::AnyRun);
            }
            copied = variable.position;
        }
        outline.extend_from_slice(&self.tokens[copied..]);
        outline
    }

    /// Substitutes the variables, whose values never act as wildcards.
    pub(super) fn resolve(&self, request: &Evaluation<'_>) -> Result<Cow<'_, [Token]>, Unresolved> {
        if self.variables.is_empty() {
            return Ok(Cow::Borrowed(&self.tokens));
        }
        let (mut resolved, mut copied) = (Vec::new(), 0);
        for Variable { position, key, default } in &self.variables {
            let values = request.values(key);
            let value = match &*values {
                [first, rest @ ..] if rest.iter().all(|other| other == first) => first,
                [_, ..] if selects_by_name(key) => return Err(Unresolved::Ambiguous),
                _ => default.as_ref().ok_or(Unresolved::Missing)?,
            };
            if !request.budget.spend(2 * (position - copied + value.len())) {
                return Err(Unresolved::Missing);
            }
            resolved.extend_from_slice(&self.tokens[copied..*position]);
            resolved.extend(value.chars().map(Token::Literal));
            copied = *position;
        }
        request.budget.spend(32 + self.tokens.len() - copied);
        resolved.extend_from_slice(&self.tokens[copied..]);
        Ok(Cow::Owned(resolved))
    }
}
