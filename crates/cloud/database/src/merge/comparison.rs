//! Finds the records in which the end of a lost history differs from its base, from the entries of
//! their backups. It does no I/O, and keeps the content of the changed records only.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::UnixMillis;
use casemate_crypto::digest::sha256;

use super::fork::Fork;
use super::rule::Base;
use crate::Entry;
use crate::authentication::mac;

/// A table and an id.
pub(super) type Name = (String, String);

pub(super) fn name(table: &str, id: &str) -> Name {
    (table.into(), id.into())
}

/// A record as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) scope: String,
    pub(super) body: String,
}

/// A record that the lost history wrote. `None` means that it does not exist.
#[derive(Clone, Debug, Default)]
pub(super) struct Change {
    /// Before the histories diverged.
    pub(super) base: Option<Stored>,
    /// At the end of the lost history.
    pub(super) lost: Option<Stored>,
    pub(super) certainty: Base,
    /// The database's version when the merge began, if the base is not exact.
    pub(super) seen: Option<Stored>,
    /// Whether the record is in neither the base nor the first lost backup, although the journal
    /// suggests that it was written between them.
    pub(super) is_unstored: bool,
}

/// What a lost history did.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) records: BTreeMap<Name, Change>,
    /// Of every record of the base.
    pub(super) digests: BTreeMap<Name, [u8; 32]>,
    pub(super) certainty: Base,
    /// Whether these are an operator's decision of a conflict.
    pub(super) is_decided: bool,
    /// The times of the base and of the end.
    pub(super) period: (UnixMillis, UnixMillis),
}

/// Takes the base for [`Self::index`], then the lost state, and the base again for [`Self::add_base`].
pub struct Comparison {
    pub(super) changes: Changes,
    pub(super) fork: Fork,
    /// The records of the base that the lost state has not had yet.
    unseen: BTreeSet<Name>,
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
pub(super) fn digest(stored: &Stored) -> [u8; 32] {
    sha256(&[mac::split(&stored.body).0.as_bytes()])
}

impl Comparison {
    /// The records of `fork` count as changed, because the lost history may have undone a write
    /// that the base lacks.
    #[must_use]
    pub fn new(fork: Fork) -> Self {
        let names = fork.shared.union(&fork.doubtful);
        let records = names.map(|name| (name.clone(), Change::default())).collect();
        Self { changes: Changes { records, ..Changes::default() }, fork, unseen: BTreeSet::new() }
    }

    /// Takes an entry of the base.
    pub fn index(&mut self, entry: Entry) {
        let Some((name, stored)) = record(entry) else { return };
        if let Some(stored) = stored {
            self.changes.digests.insert(name.clone(), digest(&stored));
            self.unseen.insert(name);
        } else {
            self.changes.digests.remove(&name);
            self.unseen.remove(&name);
        }
    }

    /// Takes an entry of the lost state.
    pub fn add_lost(&mut self, entry: Entry) {
        let Some((name, lost)) = record(entry) else { return };
        self.unseen.remove(&name);
        let Changes { records, digests, .. } = &mut self.changes;
        if digests.get(&name).copied() != lost.as_ref().map(digest)
            || self.fork.shared.contains(&name)
            || self.fork.doubtful.contains(&name)
        {
            records.entry(name).or_default().lost = lost;
        } else {
            records.remove(&name);
        }
    }

    /// The names of the records in which the lost state differs from the base. It needs no call of
    /// [`Self::add_base`].
    #[must_use]
    pub fn differing(self) -> BTreeSet<Name> {
        self.changes.records.into_keys().chain(self.unseen).collect()
    }

    /// Takes an entry of the base.
    pub fn add_base(&mut self, entry: Entry) {
        if let Some((name, base)) = record(entry)
            && (self.unseen.contains(&name) || self.changes.records.contains_key(&name))
        {
            self.changes.records.entry(name).or_default().base = base;
        }
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn only_the_differences_and_the_writes_just_before_the_fork_are_found() {
        let (base, lost) = ("a1 b1 c1 d1 d- a2 g1 h1", "a3 c2 e1 f1 g1 h1 c1 f- h-");
        let mut comparison =
            Comparison::new(Fork { shared: [name("", "g")].into(), ..Fork::default() });
        entries(base).for_each(|entry| comparison.index(entry));
        entries(lost).for_each(|entry| comparison.add_lost(entry));
        entries(base).for_each(|entry| comparison.add_base(entry));
        let body = |stored: Option<Stored>| stored.map_or_else(|| "-".into(), |it| it.body);
        let changes = comparison.changes.records.into_iter();
        let changes = changes.map(|((_, id), it)| id + &body(it.base) + &body(it.lost));
        assert_eq!(Vec::from_iter(changes), ["a23", "b1-", "e-1", "g11", "h1-"]);
    }
}
