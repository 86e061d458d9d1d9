//! Which writes a state of the database has, as a version vector.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How many lines an ancestry remembers besides those that the store still has.
const EXPIRED_LINES_KEPT: usize = 16;

/// The database's backups in one generation of the store. Each continues the one before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Line {
    /// Zero stands for a database whose generation is unknown.
    pub generation: u64,
    /// The database's, which tells apart equal generations of two stores.
    pub incarnation: String,
}

/// For each line, the last revision whose writes a state has, by descent or through a merge.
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
    /// Zero if the state has nothing of the line.
    #[must_use]
    pub fn revision(&self, line: &Line) -> u64 {
        self.0.get(line).copied().unwrap_or(0)
    }

    /// Adds a line's writes up to a revision.
    pub fn add(&mut self, line: &Line, revision: u64) {
        self.0.insert(line.clone(), revision.max(self.revision(line)));
    }

    /// Records descent from a database, without claiming any of its writes.
    pub fn add_relative(&mut self, incarnation: &str) {
        self.add(&Line { generation: 0, incarnation: incarnation.into() }, 0);
    }

    /// Adds everything that `other` has.
    pub fn join(&mut self, other: &Self) {
        other.0.iter().for_each(|(line, revision)| self.add(line, *revision));
    }

    /// What both have.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Self {
        let shared =
            self.0.iter().map(|(line, own)| (line.clone(), other.revision(line).min(*own)));
        Self(shared.filter(|(_, revision)| *revision > 0).collect())
    }

    /// Whether both descend from one database.
    #[must_use]
    pub fn is_related_to(&self, other: &Self) -> bool {
        self.0.keys().any(|own| other.0.keys().any(|it| it.incarnation == own.incarnation))
    }

    /// Without one line.
    #[must_use]
    pub fn without(mut self, line: &Line) -> Self {
        self.0.remove(line);
        self
    }

    /// Forgets the oldest lines that are not needed.
    pub fn trim(&mut self, is_needed: impl Fn(&Line) -> bool) {
        let expired = Vec::from_iter(self.0.keys().filter(|it| !is_needed(it)).cloned());
        for line in expired.iter().rev().skip(EXPIRED_LINES_KEPT) {
            self.0.remove(line);
        }
    }
}
