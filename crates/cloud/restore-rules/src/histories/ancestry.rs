//! A version vector that says which writes a state of the database contains.
//!
//! A revision number alone cannot say that, because a database that is rolled back uses the same
//! numbers again for other writes. So revisions are counted separately for each [`Line`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How many lines an ancestry keeps after they have expired from the store.
const EXPIRED_LINES_KEPT: usize = 16;

/// The sequence of the database's backups in one generation of the store. A line never forks: each
/// backup continues the one before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Line {
    /// The generation that holds the backups, or zero if the generation is unknown.
    pub generation: u64,
    /// The id of the database that wrote the backups. It tells two lines apart if two stores have
    /// used the same generation number.
    pub incarnation: String,
}

/// The writes that a state of the database contains: for each line, the last revision that the
/// state has, either because it descends from that revision or because it has merged it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Line, u64)>", into = "Vec<(Line, u64)>")]
pub struct Ancestry(BTreeMap<Line, u64>);

impl From<Vec<(Line, u64)>> for Ancestry {
    fn from(points: Vec<(Line, u64)>) -> Self {
        Self(points.into_iter().collect())
    }
}

impl From<Ancestry> for Vec<(Line, u64)> {
    fn from(ancestry: Ancestry) -> Self {
        ancestry.0.into_iter().collect()
    }
}

impl Ancestry {
    /// The last revision of `line` that the state contains, or zero if it has nothing of that line.
    #[must_use]
    pub fn revision(&self, line: &Line) -> u64 {
        self.0.get(line).copied().unwrap_or(0)
    }

    /// Records that the state contains the writes of `line` up to `revision`.
    pub fn add(&mut self, line: &Line, revision: u64) {
        self.0.insert(line.clone(), revision.max(self.revision(line)));
    }

    /// Records that the state descends from the database `incarnation`, without claiming that it
    /// contains any particular write.
    pub fn add_relative(&mut self, incarnation: &str) {
        self.add(&Line { generation: 0, incarnation: incarnation.into() }, 0);
    }

    /// Adds all writes that `other` contains.
    pub fn join(&mut self, other: &Self) {
        other.0.iter().for_each(|(line, revision)| self.add(line, *revision));
    }

    /// The writes that both ancestries contain.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Self {
        let shared =
            self.0.iter().map(|(line, own)| (line.clone(), other.revision(line).min(*own)));
        Self(shared.filter(|(_, revision)| *revision > 0).collect())
    }

    /// Whether the two states descend from a common database. Only related states can be merged.
    #[must_use]
    pub fn is_related_to(&self, other: &Self) -> bool {
        self.0.keys().any(|own| other.0.keys().any(|it| it.incarnation == own.incarnation))
    }

    /// Returns this ancestry without `line`.
    #[must_use]
    pub fn without(mut self, line: &Line) -> Self {
        self.0.remove(line);
        self
    }

    /// Limits the ancestry's size. Of the lines that are not needed, only the newest few are kept.
    pub fn trim(&mut self, is_needed: impl Fn(&Line) -> bool) {
        let expired = Vec::from_iter(self.0.keys().filter(|it| !is_needed(it)).cloned());
        for line in expired.iter().rev().skip(EXPIRED_LINES_KEPT) {
            self.0.remove(line);
        }
    }
}
