//! Decides, for each history of the database in the backup store, whether its writes are lost.
//!
//! A *history* is the series of writes that led to the newest backup of a generation. Histories
//! fork when the database is rolled back or restored to an earlier point. The store then holds
//! writes that the database lacks, and their history is *open* until the operator merges or
//! discards it:
//!
//! ```text
//!  ──●──●──●──●         open, until it is merged or discarded
//!        └──●──●──●     the database's own
//! ```
//!
//! Each backup records its [`Ancestry`], which says what writes it contains. A merge adds the
//! merged history to the database's ancestry, so a later rollback of the database also undoes the
//! merge. A discard is instead a [`Mark`] in the store, and stays in force after a rollback.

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

/// A history in the store, represented by the newest backup of its line.
#[derive(Clone, Debug)]
pub struct DatabaseHistory {
    /// The generation and the database that the backups belong to.
    pub line: Line,
    /// The writes that the newest backup contains, including those of its own line.
    pub ancestry: Ancestry,
    /// Whether a release before 0.7.0 wrote the backup. Those releases recorded neither merges nor
    /// discards in the store.
    pub is_legacy: bool,
}

/// An operator's decision to discard or to reopen the history of one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    line: Line,
    /// Counts the decisions about the line. The mark with the highest serial is in force.
    serial: u64,
    /// `None` if the decision was to reopen the history.
    discard: Option<Discard>,
}

/// The operator gave up the revisions after `after`, up to and including `until`, at `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Discard {
    until: u64,
    after: u64,
    time: UnixMillis,
}

/// The status of a stored history, relative to one state of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The database has all writes of the history, by descent or through a merge.
    Contained,
    /// The database lacks the history's writes up to this revision. If the history has later
    /// revisions, those were discarded.
    Open(u64),
    /// The database lacks writes of the history, but the open history of the given generation
    /// contains them all. Merging that generation is enough.
    PartOf(u64),
    /// The operator gave the history up at this time.
    Discarded(UnixMillis),
    /// The database lacks writes of the history, but a release before 0.7.0 may have merged or
    /// discarded them without a record. The history is kept until the operator decides.
    Unexplained,
}

/// The generations that retention must not delete, because a merge may still need them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeptGenerations {
    /// Generations in which every stream is kept.
    pub whole: BTreeSet<u64>,
    /// Generations in which the database's stream is kept. That stream may hold the base of a
    /// merge: the last state that two histories have in common.
    pub bases: BTreeSet<u64>,
}

/// All histories in a store, with the operator's decisions about them.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// The histories, in the order of their generations.
    pub histories: Vec<DatabaseHistory>,
    marks: Vec<Mark>,
}

impl DatabaseHistory {
    /// The revision of the history's newest backup.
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

        // A discard does not apply if the line has grown since. If the database was rolled back
        // after the discard, it also lacks writes before the discarded ones, and those are open.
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

    /// Adds `marks` to the known decisions, and keeps the latest one for each history. If a discard
    /// and a reopening have the same serial, the reopening wins. Marks of unknown lines are
    /// dropped.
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

    /// Gives up the writes of `line` that `current` lacks, up to the revision `until`.
    pub fn discard(&mut self, line: &Line, until: u64, current: &Ancestry, time: UnixMillis) {
        self.decide(line, Some(Discard { until, after: current.revision(line), time }));
    }

    /// Undoes a discard, or opens an unexplained history.
    pub fn reopen(&mut self, line: &Line) {
        self.decide(line, None);
    }

    /// Judges one history without regard to the others, so the result is never `PartOf`.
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

        // A history needs no merge of its own if a completely open history contains what it lacks.
        let among_others = |&(history, verdict): &(&DatabaseHistory, Verdict)| {
            let wanted = match verdict {
                Verdict::Open(until) => until,
                Verdict::Unexplained => history.end(),
                _ => return verdict,
            };

            let descendant = alone.iter().rev().find(|(other, verdict)| {
                *verdict == Verdict::Open(other.end())
                    && other.line != history.line
                    && other.ancestry.revision(&history.line) >= wanted
            });
            descendant
                .map_or(verdict, |(descendant, _)| Verdict::PartOf(descendant.line.generation))
        };

        alone.iter().map(|it| (it.0, among_others(it))).collect()
    }

    /// Whether the store has lost the end of an open history: `line` was known to reach the
    /// revision `end`, the store no longer has that revision, and nobody has merged or discarded
    /// it.
    #[must_use]
    pub fn has_lost(&self, line: &Line, end: u64, current: &Ancestry) -> bool {
        self.histories.iter().all(|it| it.line != *line || it.end() < end)
            && Verdict::of(line, end, &self.marks, current).is_open()
    }

    /// The history to merge next, and the revision up to which to merge it.
    ///
    /// The newest history comes first, so that its values stay in place if an older one conflicts
    /// with it. Histories of an unrelated database cannot be merged, and are skipped.
    #[must_use]
    pub fn next_to_merge(&self, current: &Ancestry) -> Option<(&DatabaseHistory, u64)> {
        self.judge(current).into_iter().rev().find_map(|(history, verdict)| match verdict {
            Verdict::Open(until) if history.ancestry.is_related_to(current) => {
                Some((history, until))
            }
            _ => None,
        })
    }

    /// Finds an open history of a database that is unrelated to `chosen`. After a restore of
    /// `chosen`, no merge could bring that history's writes back.
    #[must_use]
    pub fn hidden_by(&self, chosen: &Ancestry) -> Option<&DatabaseHistory> {
        let mut judged = self.judge(chosen).into_iter().rev();
        let found =
            judged.find(|(it, verdict)| verdict.is_open() && !it.ancestry.is_related_to(chosen));
        found.map(|(history, _)| history)
    }

    /// The generations that retention must keep: those of open and unexplained histories, those
    /// discarded within the retention period, and those with the base for merging any of them.
    ///
    /// `shipped` is the ancestry of the database's newest backup, and `cutoff` is the start of the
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

    /// Chooses the base of a merge: the backup that is closest to `shared`, the writes that both
    /// histories have.
    ///
    /// Each candidate must contain only writes of `shared`, and the candidates must be in the order
    /// of their generations. Returns the index of the best one, and whether it has all of `shared`.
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
