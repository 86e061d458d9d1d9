//! Warns about statements that can never apply, because none of their actions is ever authorized on
//! any of their resources.

use super::dead_arns::overlaps;
use super::document::Statement;
use super::pattern::{self, Token};
use super::{Budget, DeadArn, Policy};

/// A type of resource on which an action is authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceType {
    /// The type's name in a warning, after the words "its actions apply only to".
    pub name: &'static str,
    /// The form of the type's ARNs, in the pattern language described in [`DeadArn`]'s module.
    pub form: &'static str,
}

impl ResourceType {
    /// The type for actions that have no resource, and are authorized on `*`.
    pub const NONE: Self = Self { name: "the resource *", form: "*" };
    /// The type for actions that can be authorized on any resource.
    pub const ANY: Self = Self { name: "any resource", form: "T" };
}

/// An action with the types of its resources, from its service's table of operations.
#[derive(Clone)]
pub struct ActionScope {
    /// The action's name, such as `kms:Decrypt`.
    pub action: String,
    /// The types of resource on which the action can be authorized.
    pub resources: Vec<ResourceType>,
}

const WARNINGS_MAX: usize = 20;

fn text(tokens: &[Token]) -> String {
    tokens.iter().map(|it| it.symbol()).collect()
}

impl Statement {
    /// Returns the resource types of all the statement's actions. Returns `None` if the statement
    /// may cover an action that is not in `known`.
    fn resource_types(&self, known: &[ActionScope], budget: &Budget) -> Option<Vec<ResourceType>> {
        let mut types = Vec::new();
        for tokens in &self.actions.values {
            let name = text(tokens);
            let (service, _) = name.split_once(':').filter(|it| !it.0.contains(['*', '?']))?;
            let mut named =
                known.iter().filter(|it| it.action.starts_with(service)).filter(|scope| {
                    pattern::matches(
                        tokens,
                        scope.action.chars().map(|it| it.to_ascii_lowercase()),
                        budget,
                    )
                });
            let first = named.next()?;
            for resource in named.chain([first]).flat_map(|it| &it.resources) {
                types.extend((!types.contains(resource)).then_some(*resource));
            }
        }
        (!self.actions.negated && !budget.is_exhausted()).then_some(types)
    }

    /// Returns the reason why the statement can never apply, or `None` if it may apply. For a
    /// resource policy, `attached` is the ARN of the resource.
    fn mismatch(
        &self,
        known: &[ActionScope],
        attached: Option<&str>,
        budget: &Budget,
    ) -> Option<String> {
        let patterns = Vec::from_iter(self.resource_patterns());
        // An ARN that matches nothing at all has a warning of its own.
        if self.resources.as_ref()?.negated || patterns.iter().any(|it| DeadArn::of(it).is_some()) {
            return None;
        }

        let types = self.resource_types(known, budget)?;
        // Assume that a pattern with extra colons matches. It may name one of the rare paths that
        // contain a colon, which the forms leave out because any wildcard could match through them.
        let has_type = |pattern: &[Token]| {
            text(pattern).matches(':').count() > 5
                || types.iter().any(|it| overlaps(pattern, it.form))
        };
        let names = Vec::from_iter(types.iter().map(|it| it.name)).join(" and ");
        match attached {
            Some(arn) if !has_type(&pattern::tokens(arn)) => Some(format!(
                "its actions apply only to {names}, so only an IAM policy decides them"
            )),
            Some(arn) => {
                let is_named =
                    |it: &Vec<Token>| pattern::matches(it, arn.chars(), &Budget::default());
                (!patterns.iter().any(is_named)).then(|| format!("its resources leave out {arn}"))
            }
            None if patterns.iter().any(|it| has_type(it)) => None,
            None => Some(format!("its actions apply only to {names}")),
        }
    }
}

impl Policy {
    /// Returns a warning for each statement whose actions never apply to its resources. For a
    /// resource policy, `attached` is the ARN of the resource.
    #[must_use]
    pub fn scope_warnings(&self, known: &[ActionScope], attached: Option<&str>) -> Vec<String> {
        let budget = Budget::default();
        let warnings = (1_usize..).zip(&self.statements).filter_map(|(number, statement)| {
            let verb = if statement.denies { "denies" } else { "allows" };
            let cause = statement.mismatch(known, attached, &budget)?;
            Some(format!("Statement {number} {verb} nothing, because {cause}."))
        });
        warnings.take(WARNINGS_MAX).collect()
    }
}
