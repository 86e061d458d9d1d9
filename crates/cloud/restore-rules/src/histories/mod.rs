//! Accounts for every history of the database that the backup store holds.
//!
//! ```text
//!  ──●──●──●──●         open, until it is merged or discarded
//!        └──●──●──●     the database's own
//! ```
//!
//! Each backup names its [`Ancestry`], to which a merge adds the merged history. So a merge rolls
//! back with the database, while a discard is a [`Mark`] in the store and holds regardless.

mod address;
mod ancestry;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

pub use self::address::{Address, Successor};
pub use self::ancestry::{Ancestry, Line};
pub use self::stores::{Claim, KnownStore, Move, Retirement, Stores};

/// The newest backup of a line.
#[derive(Clone, Debug)]
pub struct DatabaseHistory {
    /// The line.
    pub line: Line,
    /// It includes the backup itself.
    pub ancestry: Ancestry,
    /// Whether a release before 0.7.0 wrote it. Those left no trace of a merge or a discard.
    pub is_legacy: bool,
}

/// An operator's decision about a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    line: Line,
    /// Counts the decisions about the line.
    serial: u64,
    /// `None` if the line was opened.
    discard: Option<Discard>,
}

/// The writes between two revisions, which were given up at `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Discard {
    until: u64,
    after: u64,
    time: UnixMillis,
}

/// What has become of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The database descends from it, or has merged it.
    Contained,
    /// The database lacks its writes up to this revision. Any later ones were discarded.
    Open(u64),
    /// The open history of this generation has all that the database lacks of it.
    PartOf(u64),
    /// It was given up at this time.
    Discarded(UnixMillis),
    /// An earlier release may have merged or discarded it.
    Unexplained,
}

/// The generations that retention must spare.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeptGenerations {
    /// With every stream.
    pub whole: BTreeSet<u64>,
    /// With the database's stream, which has the base of a merge.
    pub bases: BTreeSet<u64>,
}

/// What a store holds.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// In the order of their generations.
    pub histories: Vec<DatabaseHistory>,
    marks: Vec<Mark>,
}

impl DatabaseHistory {
    /// Its last revision.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.ancestry.revision(&self.line)
    }
}

impl Verdict {
    /// Judges a line that ends at the revision `end`, for a database with the ancestry `current`.
    #[must_use]
    pub fn of(line: &Line, end: u64, marks: &[Mark], current: &Ancestry) -> Self {
        let held = current.revision(line);
        let mark = marks.iter().find(|it| it.line == *line);
        match mark.and_then(|it| it.discard).filter(|it| end <= it.until) {
            _ if held >= end => Self::Contained,
            Some(Discard { after, time, .. }) if held >= after => Self::Discarded(time),
            Some(Discard { after, .. }) => Self::Open(after.min(end)),
            None => Self::Open(end),
        }
    }

    /// Whether the history awaits a merge or a discard.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Open(_) | Self::PartOf(_))
    }
}

impl Tree {
    /// The latest decision about each line that has one.
    #[must_use]
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// The latest decision about a line.
    #[must_use]
    pub fn mark(&self, line: &Line) -> Option<&Mark> {
        self.marks.iter().find(|it| it.line == *line)
    }

    /// Takes the later decisions about its histories. Of two concurrent ones, opening wins.
    pub fn learn(&mut self, marks: &[Mark]) {
        let latest = self.histories.iter().filter_map(|history| {
            let all = self.marks.iter().chain(marks).filter(|it| it.line == history.line);
            all.max_by_key(|it| (it.serial, it.discard.is_none(), it.discard)).cloned()
        });
        self.marks = latest.collect();
    }

    fn decide(&mut self, line: &Line, discard: Option<Discard>) {
        let serial = self.mark(line).map_or(0, |it| it.serial).saturating_add(1);
        self.learn(&[Mark { line: line.clone(), serial, discard }]);
    }

    /// Gives up the writes of a line that `current` lacks, up to a revision.
    pub fn discard(&mut self, line: &Line, until: u64, current: &Ancestry, time: UnixMillis) {
        self.decide(line, Some(Discard { until, after: current.revision(line), time }));
    }

    /// Undoes a discard, or opens an unexplained history.
    pub fn reopen(&mut self, line: &Line) {
        self.decide(line, None);
    }

    fn judge_alone(&self, history: &DatabaseHistory, current: &Ancestry) -> Verdict {
        match Verdict::of(&history.line, history.end(), &self.marks, current) {
            Verdict::Open(_) if history.is_legacy && self.mark(&history.line).is_none() => {
                Verdict::Unexplained
            }
            verdict => verdict,
        }
    }

    /// Judges each history, for a database with the ancestry `current`.
    #[must_use]
    pub fn judge(&self, current: &Ancestry) -> Vec<(&DatabaseHistory, Verdict)> {
        let alone =
            Vec::from_iter(self.histories.iter().map(|it| (it, self.judge_alone(it, current))));
        let among_others = |&(history, verdict): &(&DatabaseHistory, Verdict)| {
            let wanted = match verdict {
                Verdict::Open(until) => until,
                Verdict::Unexplained => history.end(),
                _ => return verdict,
            };
            let heir = alone.iter().rev().find(|(other, verdict)| {
                *verdict == Verdict::Open(other.end())
                    && other.line != history.line
                    && other.ancestry.revision(&history.line) >= wanted
            });
            heir.map_or(verdict, |(heir, _)| Verdict::PartOf(heir.line.generation))
        };
        alone.iter().map(|it| (it.0, among_others(it))).collect()
    }

    /// Whether a line that was open up to the revision `end` is open still, although the store no
    /// longer has that revision.
    #[must_use]
    pub fn has_lost(&self, line: &Line, end: u64, current: &Ancestry) -> bool {
        self.histories.iter().all(|it| it.line != *line || it.end() < end)
            && Verdict::of(line, end, &self.marks, current).is_open()
    }

    /// The history to merge next, and up to which revision. The newest comes first, so that its
    /// values stay in a conflict with an older one.
    #[must_use]
    pub fn next_to_merge(&self, current: &Ancestry) -> Option<(&DatabaseHistory, u64)> {
        self.judge(current).into_iter().rev().find_map(|(history, verdict)| match verdict {
            Verdict::Open(until) if history.ancestry.is_related_to(current) => {
                Some((history, until))
            }
            _ => None,
        })
    }

    /// An open history that a restore of `chosen` would hide, because no merge could follow.
    #[must_use]
    pub fn hidden_by(&self, chosen: &Ancestry) -> Option<&DatabaseHistory> {
        let mut judged = self.judge(chosen).into_iter().rev();
        let found =
            judged.find(|(it, verdict)| verdict.is_open() && !it.ancestry.is_related_to(chosen));
        found.map(|(history, _)| history)
    }

    /// `shipped` is the ancestry of the database's newest backup, and `cutoff` the start of the
    /// retention period.
    #[must_use]
    pub fn spared(&self, shipped: &Ancestry, cutoff: UnixMillis) -> KeptGenerations {
        let mut spared = KeptGenerations::default();
        for (history, verdict) in self.judge(shipped) {
            match verdict {
                Verdict::Contained => continue,
                Verdict::Discarded(time) if time < cutoff => continue,
                _ => spared.whole.insert(history.line.generation),
            };
            let shared = history.ancestry.shared_with(shipped);
            let bases = self.histories.iter().filter(|it| shared.revision(&it.line) > 0);
            spared.bases.extend(bases.map(|it| it.line.generation));
        }
        spared
    }

    /// Of the backups within `shared`, the index of the one that has most of it, and whether that
    /// one has all. The candidates are in the order of their generations.
    #[must_use]
    pub fn best_base(&self, candidates: &[&Ancestry], shared: &Ancestry) -> Option<(usize, bool)> {
        let lacking = |base: &Ancestry| {
            let lines = self.histories.iter().map(|it| &it.line);
            lines.filter(|it| base.revision(it) < shared.revision(it)).count()
        };
        let best = candidates.iter().enumerate().rev().min_by_key(|(_, it)| lacking(it));
        best.map(|(index, base)| (index, lacking(base) == 0))
    }
}
