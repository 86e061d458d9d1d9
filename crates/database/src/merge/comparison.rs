//! Finds what one generation of a lost history changed, from the entries of its backups. It does
//! no I/O, and keeps the content of the changed records only.

use std::collections::{BTreeMap, BTreeSet};

use casemate_crypto::digest::sha256;

use crate::Entry;
use crate::authentication::mac;

/// A table and an id.
pub(super) type Name = (String, String);

/// A record as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) scope: String,
    pub(super) body: String,
}

/// A record that the lost history wrote. `None` means that it does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    /// Before the histories diverged.
    pub(super) base: Option<Stored>,
    /// At the end of the lost history.
    pub(super) lost: Option<Stored>,
}

/// How a backup relates to the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupKind {
    /// It has what changed.
    Increment,
    /// It has everything.
    Full,
    /// It has everything, and may come from a restore to an earlier time. Its differences are
    /// therefore reported, and only its additions count as lost writes.
    NewGeneration,
}

/// Takes the shared backups for [`Self::index`] if a lost one is not an increment, then the lost
/// ones, and then the shared ones for [`Self::add_base`].
#[derive(Default)]
pub struct Comparison {
    digests: BTreeMap<Name, [u8; 32]>,
    /// The records that the full backup under way has not had yet.
    unseen: BTreeSet<Name>,
    /// The changes whose base is the start of their generation.
    rebased: BTreeSet<Name>,
    pub(super) changes: BTreeMap<Name, Change>,
    /// Shared records that a new generation began without.
    pub(super) missing: BTreeSet<Name>,
}

fn record(entry: Entry) -> Option<(Name, Option<Stored>)> {
    match entry {
        Entry::Record { table, id, scope, body } => {
            Some(((table, id), Some(Stored { scope, body })))
        }
        Entry::Deleted { table, id } => Some(((table, id), None)),
        _ => None,
    }
}

/// A new MAC is no change of a record.
fn digest(stored: &Stored) -> [u8; 32] {
    sha256(&[mac::split(&stored.body).0.as_bytes()])
}

impl Comparison {
    /// Takes an entry of the shared history.
    pub fn index(&mut self, entry: Entry) {
        match record(entry) {
            Some((name, Some(stored))) => drop(self.digests.insert(name, digest(&stored))),
            Some((name, None)) => drop(self.digests.remove(&name)),
            None => {}
        }
    }

    /// Precedes the entries of a lost backup.
    pub fn begin(&mut self, kind: BackupKind) {
        if kind != BackupKind::Increment {
            let shared = self.digests.keys().filter(|name| !self.missing.contains(*name));
            self.unseen = shared.chain(self.changes.keys()).cloned().collect();
        }
    }

    /// Takes an entry of a lost backup.
    pub fn add_lost(&mut self, kind: BackupKind, entry: Entry) {
        let Some((name, lost)) = record(entry) else { return };
        self.unseen.remove(&name);
        self.missing.remove(&name);
        let shared = self.digests.get(&name).copied();
        let is_same = shared == lost.as_ref().map(digest);
        if kind != BackupKind::Increment && is_same && !self.changes.contains_key(&name) {
            return;
        }
        let change = self.changes.entry(name.clone()).or_default();
        if kind == BackupKind::NewGeneration && shared.is_some() && lost.is_some() {
            change.base.clone_from(&lost);
            self.rebased.insert(name);
        }
        change.lost = lost;
    }

    /// Follows the entries of a lost backup.
    pub fn end(&mut self, kind: BackupKind) {
        for name in std::mem::take(&mut self.unseen) {
            if kind == BackupKind::NewGeneration {
                self.missing.insert(name);
            } else {
                self.changes.entry(name).or_default().lost = None;
            }
        }
    }

    /// Takes an entry of the shared history.
    pub fn add_base(&mut self, entry: Entry) {
        if let Some((name, base)) = record(entry)
            && !self.rebased.contains(&name)
            && let Some(change) = self.changes.get_mut(&name)
        {
            change.base = base;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BackupKind::{Full, Increment, NewGeneration};
    use super::*;

    /// `a1` is the record `a` with the body `1`, and `a-` its deletion.
    fn entries(text: &str) -> impl Iterator<Item = Entry> {
        text.split(' ').map(|word| {
            let (table, id) = (String::new(), word[..1].to_owned());
            match &word[1..] {
                "-" => Entry::Deleted { table, id },
                body => Entry::Record { table, id, scope: String::new(), body: body.into() },
            }
        })
    }

    /// Each change as its id, base and lost body, and each missing record as its id and `?`.
    fn compare(shared: &str, lost: &[(BackupKind, &str)]) -> String {
        let mut comparison = Comparison::default();
        entries(shared).for_each(|entry| comparison.index(entry));
        for (kind, backup) in lost {
            comparison.begin(*kind);
            entries(backup).for_each(|entry| comparison.add_lost(*kind, entry));
            comparison.end(*kind);
        }
        entries(shared).for_each(|entry| comparison.add_base(entry));
        let body = |stored: Option<Stored>| stored.map_or_else(|| "-".into(), |it| it.body);
        let changes = comparison.changes.into_iter();
        let changes = changes.map(|((_, id), it)| id + &body(it.base) + &body(it.lost));
        let missing = comparison.missing.into_iter().map(|(_, id)| id + "?");
        changes.chain(missing).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_what_the_lost_backups_changed_is_found() {
        let shared = "a1 b1 c1 d1 d- a2";
        let increments = [(Increment, "a3 b- e1"), (Increment, "a4 f-")];
        assert_eq!(compare(shared, &increments), "a24 b1- e-1 f--");
        assert_eq!(compare(shared, &[(Increment, "a3 e1"), (Full, "a2 c1 f1")]), "a22 b1- e-- f-1");
    }

    #[test]
    fn a_new_generation_revokes_nothing_by_starting_from_an_older_state() {
        let lost = [(NewGeneration, "a0 c1 e1"), (Increment, "a5 c-"), (Full, "a5 e1")];
        assert_eq!(compare("a2 b1 c1", &lost[..1]), "a00 e-1 b?");
        assert_eq!(compare("a2 b1 c1", &lost), "a05 c1- e-1 b?");
    }
}
