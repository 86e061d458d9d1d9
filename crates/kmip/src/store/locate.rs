//! Finds objects by the index, or by reading all records of the user.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::cluster::{Cluster, Role, Selector};
use super::format::{Record, index_label};
use super::{Revision, Store, Uid};
use crate::attributes::{AttributeList, filter, rules};
use crate::error::Result;
use crate::lifecycle;
use crate::ttlv::Date;

/// Beyond this many objects, reading all records in pages is faster than a request for each.
const SINGLE_READS_MAX: usize = 2_000;

pub(crate) struct Located {
    /// Newest first.
    pub(crate) uids: Vec<Uid>,
    /// Whether these are all matches.
    pub(crate) is_complete: bool,
}

/// What a scan learns about one object.
pub(super) struct Scanned<T> {
    rank: (i64, Reverse<u64>),
    pub(super) key: u64,
    pub(super) revisions: usize,
    /// Of the current revision.
    pub(super) summary: T,
}

impl<C: Cluster> Store<C> {
    /// Finds the objects that match `filter`. It may stop once it has `enough`.
    pub(crate) fn locate(
        &self,
        filter: &AttributeList,
        enough: usize,
        now: Date,
    ) -> Result<Located> {
        let matches = |mut revision: Revision| {
            lifecycle::advance(&mut revision.record.object.attributes, now);
            !revision.is_destroyed() && filter::matches(filter, &revision.record.object.attributes)
        };
        let candidates = self.candidates(filter)?;
        let Some(candidates) = candidates.filter(|all| all.len().min(enough) <= SINGLE_READS_MAX)
        else {
            return Ok(Located { uids: self.locate_by_scan(matches)?, is_complete: true });
        };
        let mut uids = Vec::new();
        for uid in candidates {
            if uids.len() == enough {
                return Ok(Located { uids, is_complete: false });
            }
            if self.current(&uid)?.is_some_and(matches) {
                uids.push(uid);
            }
        }
        Ok(Located { uids, is_complete: true })
    }

    /// The objects that may match, newest first, or `None` if the index cannot tell.
    fn candidates(&self, filter: &AttributeList) -> Result<Option<Vec<Uid>>> {
        if let Some(uid) = filter.get(rules::UNIQUE_IDENTIFIER) {
            return Ok(Some(Uid::parse(uid).into_iter().collect()));
        }
        let Some(term) = filter.terms().into_iter().next() else { return Ok(None) };
        let entries = self.entries(Selector::Label(&index_label(&self.cluster.user()?, &term)))?;
        let by_age: BTreeMap<_, _> = entries.into_iter().map(|(_, it)| (it.key, it.uid)).collect();
        Ok(Some(by_age.into_values().rev().collect()))
    }

    fn locate_by_scan(&self, matches: impl Fn(Revision) -> bool) -> Result<Vec<Uid>> {
        let (objects, committed) = (self.scan(matches)?, self.committed_keys()?);
        let mut by_age = BTreeMap::new();
        for (uid, Scanned { key, summary: is_match, .. }) in objects {
            if is_match && (committed.contains(&key) || self.current(&uid)?.is_some()) {
                by_age.insert(key, uid);
            }
        }
        Ok(by_age.into_values().rev().collect())
    }

    /// Reads every record. A revision written meanwhile has a higher number, so none is missed.
    pub(super) fn scan<T>(
        &self,
        summarize: impl Fn(Revision) -> T,
    ) -> Result<BTreeMap<Uid, Scanned<T>>> {
        let mut objects = BTreeMap::<Uid, Scanned<T>>::new();
        self.cluster.find(Selector::Role(Role::Record), |stored| {
            let Some(uid) = Uid::from_label(stored.label) else { return Ok(()) };
            let revision = Revision { number: stored.number, record: Record::decode(&stored)? };
            let (rank, key) = (revision.rank(), revision.record.object.key);
            match objects.get_mut(&uid) {
                Some(known) if known.rank > rank => known.revisions += 1,
                known => {
                    let revisions = known.map_or(1, |known| known.revisions + 1);
                    objects.insert(
                        uid,
                        Scanned { rank, key, revisions, summary: summarize(revision) },
                    );
                }
            }
            Ok(())
        })?;
        Ok(objects)
    }

    pub(super) fn committed_keys(&self) -> Result<BTreeSet<u64>> {
        let mut keys = BTreeSet::new();
        self.cluster.find(Selector::Role(Role::Key), |stored| {
            keys.extend(Uid::from_label(stored.label).map(|_| stored.number));
            Ok(())
        })?;
        Ok(keys)
    }
}
