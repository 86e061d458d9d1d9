//! Decides whether a caller is always, sometimes or never allowed an action, without a concrete
//! request. Access reviews use this.
//!
//! A condition key is *open* if its value is not known in advance, as with `aws:SourceIp`. The
//! evaluator for real calls runs twice: once with every condition on an open key decided in the
//! caller's favour, and once with every such condition decided against the caller. No real request
//! can do better than the first run, or worse than the second.

use std::cell::{Cell, RefCell};

use super::condition::Condition;
use super::decision::decide_on;
use super::document::Element;
use super::evaluation::Evaluation;
use super::{Access, Budget, Denial, Principal, PrincipalIds, PrincipalMatch, ResourcePolicy};
use crate::caller::Caller;

/// Whether a caller may perform an action, weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// No request is allowed.
    #[default]
    Denied,
    /// Some requests may be allowed, depending on their condition keys.
    Conditional,
    /// Every request is allowed.
    Allowed,
}

/// A statement that applied during an evaluation, reported to explain the result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Citation {
    /// The name of the statement's policy, or `None` for the resource's policy.
    pub policy: Option<String>,
    /// The statement's `Sid`, or else `#` and its position.
    pub statement: String,
    /// Whether the statement is a Deny.
    pub denies: bool,
    /// Whether the statement allows only the caller's account as a whole, which leaves the decision
    /// to that account's identity policies.
    pub delegates: bool,
    /// The statement's conditions that only some requests meet, in words.
    pub conditions: Vec<String>,
}

/// The result for one caller and action.
#[derive(Clone, Default)]
pub struct Outlook {
    /// Whether the action is always, sometimes or never allowed.
    pub certainty: Certainty,
    /// The statements that allow the action, and those that can deny it.
    pub citations: Vec<Citation>,
    /// A further condition that no statement gives, in words.
    pub proviso: Option<&'static str>,
}

/// What is not known about the requests of a caller.
pub(crate) struct Unknowns<'a> {
    /// Says which condition keys are open.
    pub(crate) is_open: &'a dyn Fn(&str) -> bool,
    /// Open keys whose value is known to start with a certain text, each with that text.
    pub(crate) prefixes: &'a [(&'static str, String)],
    /// Whether an ARN names some of the callers for whom the example caller stands.
    pub(crate) names_some: &'a dyn Fn(&str, &PrincipalIds) -> bool,
}

/// The state of one run: which keys are open, and in whose favour their conditions are decided.
pub(super) struct Assumption<'a> {
    unknowns: &'a Unknowns<'a>,
    favours_caller: bool,
    has_read_open_key: Cell<bool>,
    /// The conditions of the current statement whose result was assumed.
    assumed: RefCell<Vec<String>>,
    citations: RefCell<Vec<Citation>>,
}

impl<'a> Assumption<'a> {
    fn new(unknowns: &'a Unknowns<'a>, favours_caller: bool) -> Self {
        let (has_read_open_key, assumed, citations) = Default::default();
        Self { unknowns, favours_caller, has_read_open_key, assumed, citations }
    }

    pub(super) fn note_key(&self, key: &str) {
        self.has_read_open_key.set(self.has_read_open_key.get() || (self.unknowns.is_open)(key));
    }

    /// Whether a part of a statement applies: a `condition`, or else the resources. `test` decides,
    /// unless its result depends on an open key. Then the result is whichever helps the caller in
    /// the favourable run, and whichever hurts them in the other.
    pub(super) fn applies(
        &self,
        denies: bool,
        condition: Option<&Condition>,
        test: impl FnOnce() -> bool,
    ) -> bool {
        self.has_read_open_key.set(false);
        let result = test();
        if !self.has_read_open_key.get() || condition.is_some_and(|it| self.is_settled(it)) {
            return result;
        }

        let text = condition.map_or("a variable in its Resource matches", |it| &it.text);
        self.assumed.borrow_mut().push(text.into());
        denies != self.favours_caller
    }

    /// Whether a statement applies whose principals, `named`, may single out some of the callers.
    /// The result is assumed as for an open key. Returns `None` if they single out nobody.
    pub(super) fn applies_to_some(
        &self,
        denies: bool,
        named: &Element<Principal>,
        ids: &PrincipalIds,
    ) -> Option<bool> {
        let arns = Vec::from_iter(named.values.iter().filter_map(|principal| match principal {
            Principal::Arn(arn) if (self.unknowns.names_some)(arn, ids) => Some(arn.as_str()),
            _ => None,
        }));
        if arns.is_empty() {
            return None;
        }

        let verb = if named.negated { "is not" } else { "is" };
        self.assumed.borrow_mut().push(format!("the principal {verb} {}", arns.join(" or ")));
        Some(denies != self.favours_caller)
    }

    /// Whether the known start of an open key's value already decides `condition`.
    fn is_settled(&self, condition: &Condition) -> bool {
        let mut prefixes = self.unknowns.prefixes.iter();
        prefixes.any(|(key, prefix)| *key == condition.key && condition.matches_none_with(prefix))
    }

    pub(super) fn begin_statement(&self) {
        self.assumed.borrow_mut().clear();
    }

    pub(super) fn take_conditions(&self) -> Vec<String> {
        self.assumed.take()
    }

    pub(super) fn cite(&self, citation: Citation) {
        self.citations.borrow_mut().push(citation);
    }
}

/// Returns every Deny statement that applies to some request. A decision would stop at the first
/// policy that has one.
fn possible_denies(caller: &Caller, access: &Access<'_>, unknowns: &Unknowns<'_>) -> Vec<Citation> {
    let assumption = Assumption::new(unknowns, false);
    let budget = Budget::default();
    let request = Evaluation::new(caller, access, &budget).assuming(&assumption);

    if let ResourcePolicy::Optional(policy, ids) | ResourcePolicy::Required(policy, ids) =
        access.policy
    {
        policy.evaluate(&request, ids);
    }
    for policy in caller.policies.iter().chain(caller.boundary.iter().flatten()) {
        policy.evaluate(&request, PrincipalIds::NONE);
    }
    assumption.citations.take().into_iter().filter(|it| it.denies).collect()
}

/// Evaluates `access` for all possible requests of `caller`.
///
/// `access.grant` is the closest match among the KMS grants that cover every request.
/// `possible_grant` is the closest among those that cover any request.
pub(crate) fn foresee(
    caller: &Caller,
    access: &Access<'_>,
    possible_grant: PrincipalMatch,
    unknowns: &Unknowns<'_>,
) -> Outlook {
    let run = |favours_caller, access: &Access<'_>| {
        let assumption = Assumption::new(unknowns, favours_caller);
        let budget = Budget::default();
        let decision = decide_on(&Evaluation::new(caller, access, &budget).assuming(&assumption));

        let mut citations = assumption.citations.into_inner();
        let has_own_allow = citations.iter().any(|it| it.policy.is_some() && !it.denies);
        citations.retain(|it| !it.delegates || has_own_allow || caller.has_root_permissions());
        (decision, citations)
    };

    let (best, mut citations) = run(true, &Access { grant: possible_grant, ..*access });
    // Running out of steps here does not prove a denial. A real request can fail a statement at an
    // earlier condition, and so take fewer steps.
    if best.is_err_and(|it| !matches!(it, Denial::TooComplex)) {
        return Outlook::default();
    }

    let (worst, certain) = run(false, access);
    if worst.is_ok() {
        return Outlook { certainty: Certainty::Allowed, citations: certain, proviso: None };
    }
    citations.extend(possible_denies(caller, access, unknowns));
    Outlook { certainty: Certainty::Conditional, citations, proviso: None }
}
