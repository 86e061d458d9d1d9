//! Computes the memory that a parsed policy takes, for the caches' limits. It can be seventy times
//! the size of the policy's text.

use casemate_database::allocation;

use super::condition::Condition;
use super::document::{Element, Statement};
use super::pattern::{Template, list_bytes, text_bytes};
use super::{Policy, Principal};

fn element_bytes<T>(element: &Element<T>, value_bytes: impl Fn(&T) -> usize) -> usize {
    list_bytes(&element.values) + element.values.iter().map(value_bytes).sum::<usize>()
}

fn principal_bytes(principal: &Principal) -> usize {
    match principal {
        Principal::Everyone => 0,
        Principal::Account(id) => allocation(id.len()),
        Principal::Arn(it) | Principal::External(it) => text_bytes(it),
    }
}

fn statement_bytes(statement: &Statement) -> usize {
    let Statement { sid, denies: _, principals, actions, resources, conditions } = statement;
    sid.as_ref().map_or(0, text_bytes)
        + principals.as_ref().map_or(0, |it| element_bytes(it, principal_bytes))
        + element_bytes(actions, list_bytes)
        + resources.as_ref().map_or(0, |it| element_bytes(it, Template::heap_bytes))
        + list_bytes(conditions)
        + conditions.iter().map(Condition::heap_bytes).sum::<usize>()
}

impl Policy {
    /// Returns the bytes that the policy takes when it is held in an `Arc`.
    #[must_use]
    pub fn footprint(&self) -> usize {
        let Self { name, with_variables: _, statements } = self;
        allocation(size_of::<(Self, [usize; 2])>())
            + name.as_ref().map_or(0, text_bytes)
            + list_bytes(statements)
            + statements.iter().map(statement_bytes).sum::<usize>()
    }
}
