//! Positions in a cluster's history, and how the cluster's incarnations descend from each other.
//!
//! An incarnation is the life of a cluster from its creation or from a restore. Each incarnation
//! has its own log, so two copies of different incarnations can only be compared through the
//! lineage, which records the copy from which each restore began. This module does no I/O.

use casemate_aws_wire::UnixMillis;
use casemate_sdk::backup_chain::Link;
use serde::{Deserialize, Serialize};

/// The length limit of each list in a `Lineage`. Older entries concern copies that have long
/// expired.
const ENTRIES_MAX: usize = 32;

/// The point in a cluster's history that a copy of the cluster has reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The incarnation's id in hexadecimal. Indexes of different incarnations cannot be compared.
    pub(crate) incarnation: String,
    /// The index of the last log entry that the copy contains.
    pub(crate) index: u64,
    /// The number of further writes in the log of a survivor (an HSM without a majority). The
    /// cluster may have acknowledged them.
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

    /// Returns the key by which the copies of one incarnation are ordered.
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

/// What is known about the restores and rollbacks of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// The restores, oldest first. Restores by release 0.4.0 are not recorded.
    pub(super) forks: Vec<Fork>,
    /// The positions at which incarnations are considered to end. Any later writes were given up on
    /// purpose, or their loss has already been reported.
    ends: Vec<Position>,
    /// The incarnations that were rolled back to an earlier state, each with the time of the first
    /// copy after the rollback.
    #[serde(default)]
    rollbacks: Vec<(String, UnixMillis)>,
}

/// Appends `item`, and drops the oldest entries beyond `ENTRIES_MAX`.
fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(ENTRIES_MAX));
}

impl Lineage {
    /// Returns the position of the copy from which `incarnation` was restored.
    pub(super) fn parent(&self, incarnation: &str) -> Option<&Position> {
        self.forks.iter().find(|fork| fork.child == incarnation).map(|fork| &fork.parent)
    }

    pub(super) fn add(&mut self, fork: Fork) {
        if self.parent(&fork.child).is_none() && fork.child != fork.parent.incarnation {
            push_bounded(&mut self.forks, fork);
        }
    }

    /// Returns `position`, followed by the position from which its incarnation was restored, and so
    /// on for each ancestor.
    pub(super) fn ancestry<'a>(&'a self, position: &'a Position) -> Vec<&'a Position> {
        let all = std::iter::successors(Some(position), |it| self.parent(&it.incarnation));
        all.take(ENTRIES_MAX + 1).collect()
    }

    /// Whether a copy at `outer` has every write of a copy at `inner`.
    pub(super) fn contains(&self, outer: &Position, inner: &Position) -> bool {
        let mut ancestry = self.ancestry(outer).into_iter();
        ancestry.any(|it| it.incarnation == inner.incarnation && it.progress() >= inner.progress())
    }

    /// Whether the two positions are known to have an incarnation in common in their ancestry.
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

    /// Whether `position` is past the recorded end of its incarnation.
    pub(super) fn is_abandoned(&self, position: &Position) -> bool {
        self.end_of(&position.incarnation).is_some_and(|end| position.progress() > end.progress())
    }

    /// Records that the writes after `end` in the same incarnation are given up.
    pub(super) fn end_at(&mut self, end: Position) {
        self.revive(&end.incarnation);
        push_bounded(&mut self.ends, end);
    }

    /// Removes the recorded end of an incarnation, so that all its writes count again.
    pub(super) fn revive(&mut self, incarnation: &str) {
        self.ends.retain(|end| end.incarnation != incarnation);
    }

    /// Gives up the writes that the copies at `others` have and the copy at `chosen` lacks.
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
