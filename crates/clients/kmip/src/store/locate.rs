//! Finds objects by the index, or by reading all records of the user.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::cluster::{Cluster, Role, Selector};
use super::format::{Record, index_label};
use super::{Revision, Store, Uid};
use crate::attributes::{AttributeList, filter, rules};
use crate::error::{Failure, Reason, Result};
use crate::lifecycle;
use crate::limits::ATTEMPTS_MAX;
use crate::ttlv::Date;
use crate::version::Version;

/// This many objects take no more requests one by one than a scan does.
const SINGLE_READS_MIN: usize = 4;
/// Beyond this many objects, reading all records in pages is faster than a request for each.
const SINGLE_READS_MAX: usize = 2_000;
/// A scan reads about this many records in the time of a round trip between zones.
const RECORDS_PER_ROUND_TRIP: usize = 100;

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
        let needs_all = filter.0.iter().any(|it| !it.exists_in(Version::V1_4));
        let matches = |revision: Revision| {
            let (exists, object) = (!revision.is_destroyed(), revision.record.object);
            let mut attributes =
                if needs_all { object.all_attributes() } else { object.attributes };
            lifecycle::advance(&mut attributes, now);
            exists && filter::matches(filter, &attributes)
        };
        let (mut candidates, mut earlier) = (self.candidates(filter)?, None);
        for _ in 0..ATTEMPTS_MAX {
            let all = match candidates {
                Some(all) if !self.should_scan(filter, all.len().min(enough))? => all,
                _ => return Ok(Located { uids: self.locate_by_scan(matches)?, is_complete: true }),
            };
            let found = self.locate_among(&all, enough, matches)?;
            if !found.uids.is_empty() || all.is_empty() || !filter.has(rules::NAME) {
                return Ok(found);
            }
            // A Re-key may have moved the name between two reads. That cannot have happened twice
            // while the candidates stayed the same.
            candidates = self.candidates(filter)?;
            if candidates.as_ref() == Some(&all) && earlier == candidates {
                return Ok(found);
            }
            earlier = Some(all);
        }
        Err(Failure::new(Reason::GeneralFailure, "this name keeps moving: try again"))
    }

    /// Whether a scan should replace this many reads of single objects.
    fn should_scan(&self, filter: &AttributeList, reads: usize) -> Result<bool> {
        // A scan could miss a name that a Re-key is moving.
        if reads <= SINGLE_READS_MIN || filter.has(rules::NAME) {
            return Ok(false);
        }
        Ok(reads > SINGLE_READS_MAX
            || !self.cluster.has_more_records_than(reads * RECORDS_PER_ROUND_TRIP)?)
    }

    fn locate_among(
        &self,
        candidates: &[Uid],
        enough: usize,
        matches: impl Fn(Revision) -> bool,
    ) -> Result<Located> {
        let mut uids = Vec::new();
        for uid in candidates {
            if uids.len() == enough {
                return Ok(Located { uids, is_complete: false });
            }
            if self.current(uid)?.is_some_and(&matches) {
                uids.push(uid.clone());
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
        // A record with a handover does not tell by itself whether it matches.
        let objects = self.scan(|it| it.record.handover.is_none().then(|| matches(it)))?;
        let committed = self.committed_keys()?;
        let mut by_age = BTreeMap::new();
        for (uid, Scanned { key, summary, .. }) in objects {
            let is_match = match summary {
                Some(is_match) if !is_match || committed.contains(&key) => is_match,
                _ => self.current(&uid)?.is_some_and(&matches),
            };
            if is_match {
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
