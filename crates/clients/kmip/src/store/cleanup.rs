//! Removes what is not part of an object. No step needs a clock, or to know whether a writer died.

use std::collections::BTreeSet;

use super::cluster::{Cluster, Removal, Role, Selector};
use super::format::Record;
use super::{Revision, Snapshot, Store, Uid};
use crate::attributes::rules;
use crate::enumerations::ObjectType;
use crate::error::Result;

impl<C: Cluster> Store<C> {
    /// Ends a creation, unless it has committed: the HSM refuses to destroy a committed key.
    pub(super) fn abort(&self, uid: &Uid) -> Result<()> {
        if let Some(private) = uid.private_half() {
            self.abort(&private)?;
            // Commits this half if the other one is committed.
            self.current(uid)?;
        }
        if let Some((key, Role::PendingKey)) = self.read(uid)?.key {
            self.cluster.destroy(key)?;
        }
        self.tidy(uid)
    }

    /// Removes obsolete revisions, and everything of an object that is destroyed or aborted.
    pub(super) fn tidy(&self, uid: &Uid) -> Result<()> {
        let Snapshot { key, head: Some(head), mut obsolete } = self.read(uid)? else {
            return Ok(());
        };
        if head.is_destroyed() {
            self.destroy_key(uid, &head)?;
        }
        if head.is_destroyed() || key.is_none() && !self.cluster.exists(head.record.object.key)? {
            obsolete.extend(head.record.entries.values());
            obsolete.push(head.number);
        }
        self.destroy_all(obsolete).map(drop)
    }

    fn destroy_key(&self, uid: &Uid, head: &Revision) -> Result<()> {
        let object = &head.record.object;
        if object.attributes.get(rules::OBJECT_TYPE) == Some(ObjectType::PrivateKey) {
            // A public half that is still pending depends on this key.
            self.current(&uid.public_half())?;
        }
        self.retry(|| {
            let is_gone = !self.cluster.rewrite(object.key, Some(Role::PendingKey))?
                || self.cluster.destroy(object.key)? != Removal::NotDestroyable;
            Ok(is_gone.then_some(()))
        })
    }

    /// Returns the number of objects and entries that needed attention.
    pub(crate) fn sweep(&self) -> Result<usize> {
        let mut unfinished = BTreeSet::new();
        self.cluster.find(Selector::Role(Role::PendingKey), |stored| {
            unfinished.extend(Uid::from_label(stored.label));
            Ok(())
        })?;
        unfinished.iter().try_for_each(|uid| self.abort(uid))?;

        let mut entries = self.entries(Selector::Role(Role::Entry))?;
        let objects = self.scan(|revision| {
            let is_destroyed = revision.is_destroyed();
            let Record { entries, handover, .. } = revision.record;
            (is_destroyed, entries.into_values().collect::<Vec<_>>(), handover)
        })?;
        let committed = self.committed_keys()?;
        let mut used = BTreeSet::new();
        for (uid, object) in objects {
            let (is_destroyed, numbers, handover) = object.summary;
            used.extend(numbers);
            if let Some(handover) = handover {
                self.settle(&uid, &handover.replacement)?;
                unfinished.insert(uid.clone());
            }
            if is_destroyed || object.revisions > 1 || !committed.contains(&object.key) {
                self.tidy(&uid)?;
                unfinished.insert(uid);
            }
        }
        entries.retain(|(number, _)| !used.contains(number));
        for (number, entry) in &entries {
            self.resolve(*number, entry)?;
        }
        Ok(unfinished.len() + entries.len())
    }
}
