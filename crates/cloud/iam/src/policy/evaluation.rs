//! The state of one access decision: the request, its budget of steps, and the condition keys that
//! have been looked up so far.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::condition::Condition;
use super::outlook::Assumption;
use super::{Access, Budget};
use crate::caller::Caller;

/// One decision in progress. It caches condition keys, so that each is looked up only once.
pub(super) struct Evaluation<'a> {
    pub(super) caller: &'a Caller,
    pub(super) access: &'a Access<'a>,
    pub(super) budget: &'a Budget,
    /// Set by an access review, which decides for all possible requests at once (see `outlook`). A
    /// condition on a key whose value is unknown then gets an assumed result. `None` for a real
    /// request.
    pub(super) assumption: Option<&'a Assumption<'a>>,
    known: RefCell<BTreeMap<String, Rc<[String]>>>,
}

/// Returns the steps to charge for looking up `key`. A tag's name costs more, because it is
/// compared with every tag, and ignoring case is slow outside ASCII.
fn lookup_steps(key: &str) -> usize {
    let tag = key.split_once('/').map_or("", |(_, name)| name);
    256 + tag.len() * if tag.is_ascii() { 96 } else { 512 }
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(caller: &'a Caller, access: &'a Access<'a>, budget: &'a Budget) -> Self {
        Self { caller, access, budget, assumption: None, known: RefCell::default() }
    }

    pub(super) fn assuming(self, assumption: &'a Assumption<'a>) -> Self {
        Self { assumption: Some(assumption), ..self }
    }

    /// Runs `test` to decide whether one part of a statement applies: a `condition`, or else the
    /// resources. Under an assumption, the assumed result is used instead if `test` reads a key
    /// whose value is unknown.
    pub(super) fn applies(
        &self,
        denies: bool,
        condition: Option<&Condition>,
        test: impl FnOnce() -> bool,
    ) -> bool {
        match self.assumption {
            Some(assumption) => assumption.applies(denies, condition, test),
            None => test(),
        }
    }

    /// Returns the request's values for a condition key, and charges the lookup to the budget.
    pub(super) fn values(&self, key: &str) -> Rc<[String]> {
        self.assumption.inspect(|it| it.note_key(key));
        self.budget.spend(32 + key.len());
        if let Some(values) = self.known.borrow().get(key) {
            return Rc::clone(values);
        }

        if !self.budget.spend(lookup_steps(key)) {
            return Rc::default();
        }
        let values = Rc::<[String]>::from((self.access.context)(key));
        self.budget.spend(values.iter().map(|value| 32 + value.len()).sum());
        self.known.borrow_mut().insert(key.into(), Rc::clone(&values));
        values
    }
}

/// Whether `key` selects a tag or an encryption context pair by name, as `aws:RequestTag/team`
/// does. Names match ignoring case, so such a key has one value for each spelling in the request.
/// The evaluator must not let the caller gain from that.
pub(super) fn selects_by_name(key: &str) -> bool {
    key.starts_with("kms:encryptioncontext:")
        || key.split_once('/').is_some_and(|(prefix, _)| {
            matches!(prefix, "aws:principaltag" | "aws:requesttag")
                || prefix.ends_with(":resourcetag")
        })
}

/// Whether the values of `key` are the names of tags or encryption context pairs, which other
/// condition keys match ignoring case.
pub(super) fn lists_names(key: &str) -> bool {
    matches!(key, "aws:tagkeys" | "sts:transitivetagkeys" | "kms:encryptioncontextkeys")
}
