//! Chooses the copy from which a cluster is restored, and describes the writes that the copy lacks.
//! This module does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::backups::lineage::{Lineage, Position};

/// Where a copy was found.
///
/// The variants are ordered from the most remote source to the nearest. Of two equal copies, the
/// nearer one is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopySource {
    /// A chain in the backup store.
    Store,
    /// A backup in the database.
    Database,
    /// A file in `backups/`, or one that the operator named.
    File,
    /// The disk of an HSM that has no majority.
    Survivor,
}

impl CopySource {
    /// The source's name in output and events.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Database => "database",
            Self::File => "file",
            Self::Survivor => "survivor",
        }
    }
}

/// One copy of a cluster's state.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) source: CopySource,
    /// The copy's name in messages to the operator.
    pub(super) name: String,
    pub(super) position: Position,
    /// The copy has every write that its incarnation made before this time.
    pub(super) time: UnixMillis,
    /// Why the copy cannot be restored. A defective copy still shows how far the cluster had come.
    pub(super) defect: Option<String>,
}

/// All that is known about a cluster's copies.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The copies. Those from the store are ordered with the most recently written first.
    pub(super) candidates: Vec<Candidate>,
    pub(super) lineage: Lineage,
    /// The incarnation that the database last knew.
    pub(super) recorded: Option<String>,
    /// The position of a file that the operator named. If the file has writes that the latest
    /// incarnation lacks, the file's incarnation is preferred.
    pub(super) given: Option<Position>,
    /// A description of each daemon or stored object that cannot be read and may hold further
    /// writes.
    pub(super) unread: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    /// An index into the catalog's candidates.
    pub(super) candidate: usize,
    /// The copy has every write before this time.
    pub(super) time: UnixMillis,
    /// Descriptions of the writes that are known to be missing from the copy.
    pub(super) losses: Vec<String>,
}

/// Returns a position at or after every position of `incarnation`.
fn whole(incarnation: &str) -> Position {
    Position::at(incarnation, u64::MAX)
}

impl Catalog {
    /// Returns the incarnation that ran last.
    ///
    /// The database may have been rolled back. So the store's newest incarnation is preferred,
    /// provided that it is or descends from the recorded one and has not been given up.
    fn latest(&self) -> Option<Position> {
        let stored = self.candidates.iter().find(|it| it.source == CopySource::Store);
        let stored = stored.map(|it| &it.position).filter(|it| !self.lineage.is_abandoned(it));
        let descends = |position: &&Position| {
            self.recorded.as_ref().is_none_or(|recorded| {
                self.lineage.ancestry(position).iter().any(|it| it.incarnation == *recorded)
            })
        };
        let stored = stored.filter(descends).map(|it| it.incarnation.as_str());
        stored.or(self.recorded.as_deref()).map(whole)
    }

    /// Whether a copy belongs to a history that its incarnation left when it was rolled back.
    ///
    /// Such a copy must not win by its higher log index. Bringing its writes back is the job of a
    /// merge.
    fn is_superseded(&self, copy: &Candidate) -> bool {
        let incarnation = &copy.position.incarnation;
        let mut stored = self.candidates.iter().filter(|it| it.source == CopySource::Store);
        let newest = stored.find(|it| it.position.incarnation == *incarnation);
        let rollback = self.lineage.rollback_of(incarnation);
        let is_earlier = rollback.is_some_and(|time| copy.time < time);

        // After a recorded rollback this check ignores the times, because a clone of the cluster
        // may have kept writing to an older generation of the store.
        let went_back = |it: &Candidate| {
            it.position.index < copy.position.index && (it.time > copy.time || rollback.is_some())
        };

        match copy.source {
            CopySource::Survivor => false,
            CopySource::Store => is_earlier || newest.is_some_and(went_back),
            CopySource::Database | CopySource::File => is_earlier,
        }
    }

    /// Whether the operator's file has writes that `incarnation` lacks.
    pub(super) fn given_diverges_from(&self, incarnation: &str) -> bool {
        self.given.as_ref().is_some_and(|given| {
            !self.lineage.contains(&whole(incarnation), given) || self.lineage.is_abandoned(given)
        })
    }
}

/// Chooses the most advanced usable copy of the latest incarnation or, if there is none, of its
/// nearest ancestor. Log indexes are compared only within one incarnation.
pub(super) fn choose(catalog: &Catalog) -> Option<Choice> {
    // Find the incarnation to continue, which is called the head.
    let mut head = catalog.latest();
    let mut lineage = catalog.lineage.clone();
    if let Some(given) = &catalog.given
        && head.as_ref().is_none_or(|head| catalog.given_diverges_from(&head.incarnation))
    {
        lineage.revive(&given.incarnation);
        head = Some(whole(&given.incarnation));
    }

    // Rank the usable copies. `distance` counts the restores from a copy's incarnation to the head.
    let line = head.as_ref().map(|head| lineage.ancestry(head)).unwrap_or_default();
    let distance =
        |it: &Candidate| line.iter().position(|step| step.incarnation == it.position.incarnation);
    let last_time = |it: &Candidate| {
        let same = |other: &&Candidate| other.position.incarnation == it.position.incarnation;
        catalog.candidates.iter().filter(same).map(|other| other.time).max()
    };
    let usable = catalog.candidates.iter().enumerate().filter(|(_, it)| it.defect.is_none());
    let (index, chosen) = usable.max_by_key(|(_, it)| {
        // Incarnations that are not in the head's ancestry can only be ordered by time.
        let incarnation = (distance(it).map(Reverse), last_time(it));
        let progress = (!catalog.is_superseded(it), it.position.progress());
        (!lineage.is_abandoned(&it.position), incarnation, progress, it.source)
    })?;

    // The chosen copy is as recent as any copy that it contains.
    let contained = catalog.candidates.iter().filter(|it| {
        it.position.incarnation == chosen.position.incarnation
            && it.position.progress() <= chosen.position.progress()
    });
    let time = contained.map(|it| it.time).max().unwrap_or(chosen.time);

    // Report the most advanced copy of each incarnation that has writes which the chosen copy
    // lacks.
    let is_lost = |it: &&Candidate| {
        let is_relevant = lineage.are_related(&chosen.position, &it.position)
            || distance(it).is_some()
            || it.time > time;
        is_relevant
            && !lineage.contains(&chosen.position, &it.position)
            && !lineage.is_abandoned(&it.position)
            && !catalog.is_superseded(it)
    };
    let mut lost: Vec<_> = catalog.candidates.iter().filter(is_lost).collect();
    lost.sort_by_key(|it| Reverse(it.position.progress()));
    let mut seen = BTreeSet::new();
    lost.retain(|it| seen.insert(it.position.incarnation.clone()));

    let mut losses: Vec<_> = lost.into_iter().map(describe).collect();
    if let Some(head) = head.as_ref().filter(|head| !seen.contains(&head.incarnation))
        && !lineage.ancestry(&chosen.position).iter().any(|it| it.incarnation == head.incarnation)
    {
        losses.push("the cluster ran after this copy, and no copy of that time is left".into());
    }
    losses.extend(catalog.unread.iter().cloned());

    Some(Choice { candidate: index, time, losses })
}

/// Describes a copy that has writes which the chosen copy lacks, and why it was not chosen.
fn describe(Candidate { name, position, defect, .. }: &Candidate) -> String {
    let cause = defect.as_deref().unwrap_or("it continues another history");
    format!("{name} has other writes, up to log index {}, but {cause}", position.index)
}
