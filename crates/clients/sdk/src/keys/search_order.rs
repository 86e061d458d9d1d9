//! The order of a search that returns the user's own objects first.
//!
//! An HSM lists objects by reference, so the search makes one pass for each relation that occurs. It needs no memory
//! for what it defers, and only one pass if every match is the user's own.

use std::collections::BTreeMap;

/// Why a user sees an object, closest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    #[default]
    Own,
    Shared,
    Public,
}

impl Relation {
    pub(super) fn of(user: &str, owner: &str, shared_with: &[String]) -> Self {
        if owner == user {
            Self::Own
        } else if shared_with.iter().any(|name| name == user) {
            Self::Shared
        } else {
            Self::Public
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Passes {
    current: Relation,
    /// The reference after which each later pass starts.
    deferred: BTreeMap<Relation, u64>,
}

impl Passes {
    /// Whether the current pass returns an object that follows the reference `before`.
    pub(super) fn takes(&mut self, relation: Relation, before: u64) -> bool {
        if relation > self.current {
            self.deferred.entry(relation).or_insert(before);
        }
        relation == self.current
    }

    /// Returns the reference after which the next pass starts; `None` if nothing is left.
    pub(super) fn begin_next(&mut self) -> Option<u64> {
        let (relation, after) = self.deferred.pop_first()?;
        self.current = relation;
        Some(after)
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{Own, Public, Shared};
    use super::*;

    /// Returns the references of objects 1, 2, … in the order of the passes, and the number of passes.
    fn order(relations: &[Relation]) -> (Vec<u64>, usize) {
        let (mut passes, mut start) = (Passes::default(), Some(0));
        let (mut found, mut count) = (Vec::new(), 0);
        while let Some(after) = start {
            let rest = relations.iter().zip(1_u64..).filter(|(_, number)| *number > after);
            found.extend(rest.filter(|(it, number)| passes.takes(**it, number - 1)).map(|it| it.1));
            (start, count) = (passes.begin_next(), count + 1);
        }
        (found, count)
    }

    #[test]
    fn each_object_comes_once_and_the_closest_first() {
        assert_eq!(order(&[Public, Shared, Own, Public, Own, Shared]), (vec![3, 5, 2, 6, 1, 4], 3));
        assert_eq!(order(&[Public, Public]), (vec![1, 2], 2));
        assert_eq!(order(&[Own, Own]), (vec![1, 2], 1));
        assert_eq!(order(&[]), (vec![], 1));
    }

    #[test]
    fn an_object_is_shared_only_with_the_users_that_it_names() {
        let shared_with = ["ann".to_owned(), "bob".to_owned()];
        let relations = ["eve", "bob", "bo"].map(|user| Relation::of(user, "eve", &shared_with));
        assert_eq!(relations, [Own, Shared, Public]);
    }
}
