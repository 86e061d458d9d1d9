//! Decides whether a caller is always, sometimes or never allowed an action, without a concrete
//! request. Access reviews use this.
//!
//! A condition key is *open* if its value is not known in advance, as with `aws:SourceIp`. The
//! evaluator for real calls runs twice: once with every condition on an open key decided in the
//! caller's favour, and once with every such condition decided against the caller. No real request
//! can do better than the first run, or worse than the second.

use std::cell::{Cell, RefCell};

use super::decision::decide_on;
use super::evaluation::Evaluation;
use super::{Access, Budget, Denial, PrincipalMatch};
use crate::caller::{Caller, CallerKind};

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
}

/// The result for one caller and action.
#[derive(Clone, Default)]
pub struct Outlook {
    /// Whether the action is always, sometimes or never allowed.
    pub certainty: Certainty,
    /// The statements that allow the action, and those that can deny it.
    pub citations: Vec<Citation>,
}

/// The state of one of the two runs: which keys are open, and in whose favour their conditions are
/// decided.
pub(super) struct Assumption<'a> {
    is_open: &'a dyn Fn(&str) -> bool,
    favours_caller: bool,
    has_read_open_key: Cell<bool>,
    citations: RefCell<Vec<Citation>>,
}

impl Assumption<'_> {
    pub(super) fn note_key(&self, key: &str) {
        self.has_read_open_key.set(self.has_read_open_key.get() || (self.is_open)(key));
    }

    /// Whether a part of a statement applies. `test` decides, unless it reads an open key. Then the
    /// result is whichever helps the caller in the favourable run, and whichever hurts them in the
    /// other.
    pub(super) fn applies(&self, denies: bool, test: impl FnOnce() -> bool) -> bool {
        self.has_read_open_key.set(false);
        let result = test();
        if self.has_read_open_key.get() { denies != self.favours_caller } else { result }
    }

    pub(super) fn cite(&self, citation: Citation) {
        self.citations.borrow_mut().push(citation);
    }
}

/// Evaluates `access` for all possible requests of `caller`. `is_open` says which condition keys
/// are open.
///
/// `access.grant` is the closest match among the KMS grants that cover every request.
/// `possible_grant` is the closest among those that cover any request.
pub(crate) fn foresee(
    caller: &Caller,
    access: &Access<'_>,
    possible_grant: PrincipalMatch,
    is_open: &dyn Fn(&str) -> bool,
) -> Outlook {
    let run = |favours_caller, access: &Access<'_>| {
        let (has_read_open_key, citations) = Default::default();
        let assumption = Assumption { is_open, favours_caller, has_read_open_key, citations };
        let budget = Budget::default();
        let decision = decide_on(&Evaluation::new(caller, access, &budget).assuming(&assumption));

        let mut citations = assumption.citations.into_inner();
        let has_own_allow = citations.iter().any(|it| it.policy.is_some() && !it.denies);
        citations.retain(|it| !it.delegates || has_own_allow || caller.kind == CallerKind::Root);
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
        return Outlook { certainty: Certainty::Allowed, citations: certain };
    }
    citations.extend(certain.into_iter().filter(|it| it.denies));
    Outlook { certainty: Certainty::Conditional, citations }
}
