//! Where a copy stands, and how a cluster's incarnations descend from each other. It does no I/O.

use casemate_aws_wire::UnixMillis;
use casemate_sdk::backup_chain::Link;
use serde::{Deserialize, Serialize};

/// Older entries concern copies that have long expired.
const ENTRIES_MAX: usize = 32;

/// Where a copy of a cluster's state stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// In hexadecimal. Indexes of different incarnations cannot be compared.
    pub(crate) incarnation: String,
    pub(crate) index: u64,
    /// Later writes in a survivor's log, which may have been acknowledged.
    pub(crate) unconfirmed: u64,
}

impl Position {
    pub(crate) fn of(link: &Link) -> Self {
        let incarnation = hex::encode(link.incarnation().as_bytes());
        Self { incarnation, index: link.index(), unconfirmed: link.unconfirmed() }
    }

    pub(super) fn at(incarnation: &str, index: u64) -> Self {
        Self { incarnation: incarnation.to_owned(), index, unconfirmed: 0 }
    }

    /// Orders the copies of one incarnation.
    pub(crate) const fn progress(&self) -> (u64, u64) {
        (self.index, self.unconfirmed)
    }
}

/// A restore, which began the incarnation `child` from a copy at `parent`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fork {
    pub(super) child: String,
    pub(super) parent: Position,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// The oldest first. Restores by release 0.4.0 are not recorded.
    pub(super) forks: Vec<Fork>,
    /// What follows each of these positions was given up on purpose, or its loss has been reported.
    ends: Vec<Position>,
    /// The incarnations that went back in time, each with the time of its first copy after that.
    #[serde(default)]
    rollbacks: Vec<(String, UnixMillis)>,
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(ENTRIES_MAX));
}

impl Lineage {
    pub(super) fn parent(&self, incarnation: &str) -> Option<&Position> {
        self.forks.iter().find(|fork| fork.child == incarnation).map(|fork| &fork.parent)
    }

    pub(super) fn add(&mut self, fork: Fork) {
        if self.parent(&fork.child).is_none() && fork.child != fork.parent.incarnation {
            push_bounded(&mut self.forks, fork);
        }
    }

    /// `position`, and then the copies from which its incarnation and each ancestor began.
    pub(super) fn ancestry<'a>(&'a self, position: &'a Position) -> Vec<&'a Position> {
        let all = std::iter::successors(Some(position), |it| self.parent(&it.incarnation));
        all.take(ENTRIES_MAX + 1).collect()
    }

    /// Whether a copy at `outer` has every write of a copy at `inner`.
    pub(super) fn contains(&self, outer: &Position, inner: &Position) -> bool {
        let mut ancestry = self.ancestry(outer).into_iter();
        ancestry.any(|it| it.incarnation == inner.incarnation && it.progress() >= inner.progress())
    }

    /// Whether both are known to descend from one incarnation.
    pub(super) fn are_related(&self, first: &Position, second: &Position) -> bool {
        let theirs = self.ancestry(second);
        let mut ours = self.ancestry(first).into_iter();
        ours.any(|our| theirs.iter().any(|their| their.incarnation == our.incarnation))
    }

    pub(super) fn rollback_of(&self, incarnation: &str) -> Option<UnixMillis> {
        self.rollbacks.iter().rfind(|(it, _)| it == incarnation).map(|(_, time)| *time)
    }

    pub(super) fn note_rollback(&mut self, incarnation: &str, time: UnixMillis) {
        push_bounded(&mut self.rollbacks, (incarnation.to_owned(), time));
    }

    pub(super) fn end_of(&self, incarnation: &str) -> Option<&Position> {
        self.ends.iter().find(|end| end.incarnation == incarnation)
    }

    pub(super) fn is_abandoned(&self, position: &Position) -> bool {
        self.end_of(&position.incarnation).is_some_and(|end| position.progress() > end.progress())
    }

    /// Gives up what follows `end` in its incarnation.
    pub(super) fn end_at(&mut self, end: Position) {
        self.revive(&end.incarnation);
        push_bounded(&mut self.ends, end);
    }

    /// Takes back what was given up of an incarnation.
    pub(super) fn revive(&mut self, incarnation: &str) {
        self.ends.retain(|end| end.incarnation != incarnation);
    }

    /// Gives up those writes of `others` that a copy at `chosen` lacks.
    pub(super) fn abandon<'a>(
        &mut self,
        chosen: &Position,
        others: impl IntoIterator<Item = &'a Position>,
    ) {
        if self.is_abandoned(chosen) {
            self.end_at(chosen.clone());
        }
        for other in others {
            if !self.contains(chosen, other) {
                let mut ancestry = self.ancestry(chosen).into_iter();
                let shared = ancestry.find(|it| it.incarnation == other.incarnation).cloned();
                self.end_at(shared.unwrap_or_else(|| Position::at(&other.incarnation, 0)));
            }
        }
    }
}
