//! Managed objects in the cluster. `docs/internals/kmip.md` explains why each step is safe.
//!
//! An object is a key, one or more revisions of its record, and an index entry for each name or
//! group. It exists while its key is committed and its newest revision is not Destroyed.

mod cleanup;
pub(crate) mod cluster;
mod format;
mod handover;
mod locate;
#[cfg(test)]
mod tests;
mod uid;
mod write;

use std::cmp::Reverse;

use crate::enumerations::State;
use crate::error::{Failure, Result};
use crate::lifecycle;
use crate::ttlv::Date;
use cluster::{Cluster, Role, Selector};
use format::{Entry, Record};
pub(crate) use format::{Managed, Wrapped};
pub(crate) use uid::Uid;

/// The objects of one crypto user.
pub(crate) struct Store<C> {
    cluster: C,
}

#[derive(Clone)]
struct Revision {
    number: u64,
    record: Record,
}

/// Everything under an object's label, at one moment.
#[derive(Default)]
struct Snapshot {
    key: Option<(u64, Role)>,
    /// The current revision.
    head: Option<Revision>,
    /// The numbers of revisions that were superseded, or that lost against a concurrent write.
    obsolete: Vec<u64>,
}

impl Revision {
    /// The highest rank is current. Among concurrent writes, the first in the cluster's log wins.
    const fn rank(&self) -> (i64, Reverse<u64>) {
        (self.record.sequence, Reverse(self.number))
    }

    fn is_destroyed(&self) -> bool {
        lifecycle::state(&self.record.object.attributes) == State::Destroyed
    }
}

impl<C: Cluster> Store<C> {
    pub(crate) const fn new(cluster: C) -> Self {
        Self { cluster }
    }

    /// Returns an object in the state that it has at `now`.
    pub(crate) fn load(&self, uid: &Uid, now: Date) -> Result<Managed> {
        let mut object = self.current(uid)?.ok_or_else(Failure::no_object)?.record.object;
        lifecycle::advance(&mut object.attributes, now);
        Ok(object)
    }

    /// The current revision as it is stored, if the object exists.
    fn head(&self, uid: &Uid) -> Result<Option<Revision>> {
        let Snapshot { key: Some((key, role)), head: Some(head), .. } = self.read(uid)? else {
            return Ok(None);
        };
        let exists = key == head.record.object.key
            && !head.is_destroyed()
            && (role == Role::Key || self.complete_pair(uid, key)?);
        Ok(exists.then_some(head))
    }

    /// A pair exists once its private half is committed. Any reader may then commit the public half.
    fn complete_pair(&self, uid: &Uid, key: u64) -> Result<bool> {
        let Some(private) = uid.private_half() else { return Ok(false) };
        Ok(matches!(self.read(&private)?.key, Some((_, Role::Key)))
            && self.cluster.rewrite(key, Some(Role::Key))?)
    }

    fn read(&self, uid: &Uid) -> Result<Snapshot> {
        let (mut snapshot, mut revisions) = (Snapshot::default(), Vec::new());
        self.cluster.find(Selector::Label(&uid.label()), |stored| {
            match stored.role {
                Role::Key | Role::PendingKey => {
                    snapshot.key.get_or_insert((stored.number, stored.role));
                }
                Role::Record => {
                    revisions
                        .push(Revision { number: stored.number, record: Record::decode(&stored)? });
                }
                Role::Entry => {}
            }
            Ok(())
        })?;
        revisions.sort_by_key(Revision::rank);
        snapshot.head = revisions.pop();
        snapshot.obsolete = revisions.iter().map(|revision| revision.number).collect();
        Ok(snapshot)
    }

    /// Index entries with their numbers, oldest first.
    fn entries(&self, selector: Selector<'_>) -> Result<Vec<(u64, Entry)>> {
        let mut entries = Vec::new();
        self.cluster.find(selector, |stored| {
            if stored.role == Role::Entry {
                entries.push((stored.number, Entry::decode(&stored)?));
            }
            Ok(())
        })?;
        Ok(entries)
    }
}
