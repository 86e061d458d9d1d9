//! Divides the caches' memory among the tenants. This module only does the accounting, and tells
//! the caller which entries to drop.
//!
//! A *share* is the memory that one owner uses in one cache. Entries that expire, called sessions
//! here, form separate shares from those that last. When the memory is full, the largest share
//! loses an entry, so an owner never displaces another owner who uses less.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use casemate_aws_wire::UnixMillis;

use super::Charge;

/// The memory that this module's own accounting takes for each entry.
pub(super) const ENTRY_BYTES: usize = 224;
/// The memory that the accounting takes for each use of a shared part.
const USE_BYTES: usize = 8;
/// The memory that the accounting takes for each shared part.
const PART_BYTES: usize = 64;
/// Sessions displace lasting entries only while they take less than a tenth of the memory.
const SESSIONS_DIVISOR: usize = 10;
const NEVER: UnixMillis = UnixMillis::MAX;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShareId {
    cache: usize,
    owner: String,
}

#[derive(Default)]
struct Share {
    bytes: usize,
    /// The expiry and the id of each entry, in the order in which the entries are displaced.
    entries: BTreeSet<(UnixMillis, Arc<str>)>,
    /// The number of uses and the size of each shared part, by its address.
    parts: BTreeMap<usize, (usize, usize)>,
}

impl Share {
    /// Counts one more use of a shared part, and returns the bytes by which the share grows.
    fn use_part(&mut self, (address, bytes): (usize, usize)) -> usize {
        let (uses, bytes) = self.parts.entry(address).or_insert((0, bytes + PART_BYTES));
        *uses += 1;
        USE_BYTES + if *uses == 1 { *bytes } else { 0 }
    }

    /// Ends one use of a shared part, and returns the bytes by which the share shrinks.
    fn leave_part(&mut self, address: usize) -> usize {
        match self.parts.get_mut(&address) {
            Some((uses @ 2.., _)) => {
                *uses -= 1;
                USE_BYTES
            }
            _ => USE_BYTES + self.parts.remove(&address).map_or(0, |(_, bytes)| bytes),
        }
    }
}

struct Entry {
    share: Arc<ShareId>,
    bytes: usize,
    parts: Box<[usize]>,
    expires: UnixMillis,
}

/// All shares of one kind: either of sessions or of lasting entries.
#[derive(Default)]
struct Shares {
    by_id: BTreeMap<Arc<ShareId>, Share>,
    by_size: BTreeSet<(usize, Arc<ShareId>)>,
    bytes: usize,
}

impl Shares {
    /// Applies `change` to a share, and keeps the index by size and the total in step. Returns the
    /// stored `Arc` of the id, so that all entries of a share point to one allocation.
    fn update(&mut self, id: Arc<ShareId>, change: impl FnOnce(&mut Share)) -> Arc<ShareId> {
        let (id, mut share) =
            self.by_id.remove_entry(&id).unwrap_or_else(|| (id, Share::default()));
        self.by_size.remove(&(share.bytes, Arc::clone(&id)));
        self.bytes -= share.bytes;

        change(&mut share);
        if !share.entries.is_empty() {
            self.bytes += share.bytes;
            self.by_size.insert((share.bytes, Arc::clone(&id)));
            self.by_id.insert(Arc::clone(&id), share);
        }
        id
    }

    /// The cache and the id of the entry that the largest share loses next.
    fn first_of_largest(&self) -> Option<(usize, Arc<str>)> {
        let (_, share) = self.by_size.last()?;
        Some((share.cache, Arc::clone(&self.by_id.get(share)?.entries.first()?.1)))
    }
}

#[derive(Default)]
struct Contents {
    entries: HashMap<Arc<str>, Entry>,
    bytes: usize,
}

/// An entry that its cache must drop.
pub(crate) struct Displaced {
    pub(super) cache: usize,
    pub(crate) id: Arc<str>,
    pub(super) owner: String,
    pub(super) bytes: usize,
    pub(super) expires: UnixMillis,
}

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) bytes_max: usize,
    caches: BTreeMap<usize, Contents>,
    sessions: Shares,
    lasting: Shares,
}

impl Memory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.sessions.bytes + self.lasting.bytes
    }

    pub(crate) fn add_up(&self, sums: &mut BTreeMap<String, u64>) {
        for (id, share) in self.sessions.by_id.iter().chain(&self.lasting.by_id) {
            *sums.entry(id.owner.clone()).or_default() += share.bytes as u64;
        }
    }

    /// The number of a cache's entries, and their bytes.
    pub(super) fn contents(&self, cache: usize) -> (usize, usize) {
        self.caches.get(&cache).map_or((0, 0), |it| (it.entries.len(), it.bytes))
    }

    fn shares(&mut self, expires: UnixMillis) -> &mut Shares {
        if expires == NEVER { &mut self.lasting } else { &mut self.sessions }
    }

    /// Sets the charge for an entry, replacing any earlier one. `None` ends the charge.
    pub(crate) fn set(&mut self, cache: usize, id: &str, charge: Option<Charge>) {
        self.remove(cache, id);
        let Some(Charge { owner, bytes, shared, expires }) = charge else { return };
        let id = Arc::from(id);
        let bytes = bytes + ENTRY_BYTES;
        let expires = expires.unwrap_or(NEVER);

        let mut added = bytes;
        let share = self.shares(expires).update(ShareId { cache, owner }.into(), |share| {
            added += shared.iter().map(|part| share.use_part(*part)).sum::<usize>();
            share.bytes += added;
            share.entries.insert((expires, Arc::clone(&id)));
        });

        let contents = self.caches.entry(cache).or_default();
        contents.bytes += added;
        let parts = shared.iter().map(|(address, _)| *address).collect();
        contents.entries.insert(id, Entry { share, bytes, parts, expires });
    }

    fn remove(&mut self, cache: usize, id: &str) -> Option<Displaced> {
        let (id, entry) = self.caches.get_mut(&cache)?.entries.remove_entry(id)?;
        let Entry { share, mut bytes, parts, expires } = entry;
        let share = self.shares(expires).update(share, |share| {
            bytes += parts.iter().map(|address| share.leave_part(*address)).sum::<usize>();
            share.bytes -= bytes;
            share.entries.remove(&(expires, Arc::clone(&id)));
        });

        self.caches.get_mut(&cache)?.bytes -= bytes;
        Some(Displaced { cache, id, owner: share.owner.clone(), bytes, expires })
    }

    /// Ends all charges of a cache, and returns the ids of its entries.
    pub(super) fn clear(&mut self, cache: usize) -> HashSet<Arc<str>> {
        for shares in [&mut self.sessions, &mut self.lasting] {
            shares.by_id.retain(|id, _| id.cache != cache);
            shares.by_size.retain(|(_, id)| id.cache != cache);
            shares.bytes = shares.by_size.iter().map(|(bytes, _)| bytes).sum();
        }
        self.caches.remove(&cache).unwrap_or_default().entries.into_keys().collect()
    }

    /// Ends charges until the rest fit the limit, and returns the entries to drop. If the limit is
    /// exceeded, all expired entries go first.
    pub(crate) fn make_room(&mut self, now: UnixMillis) -> Vec<Displaced> {
        if self.bytes() <= self.bytes_max {
            return Vec::new();
        }

        let expired = Vec::from_iter(self.sessions.by_id.iter().flat_map(|(share, contents)| {
            let expired = contents.entries.iter().take_while(|(expires, _)| *expires <= now);
            expired.map(|(_, id)| (share.cache, Arc::clone(id)))
        }));
        let mut displaced =
            Vec::from_iter(expired.iter().filter_map(|(cache, id)| self.remove(*cache, id)));

        while self.bytes() > self.bytes_max {
            let has_excess = self.sessions.bytes > self.bytes_max / SESSIONS_DIVISOR;
            let shares = if has_excess { &self.sessions } else { &self.lasting };
            let Some((cache, id)) = shares.first_of_largest() else { break };
            displaced.extend(self.remove(cache, &id));
        }
        displaced
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000);

    /// Inserts the `floods` into a memory with room for 100 entries, and returns how many entries
    /// each owner keeps. A flood is an owner, a number of entries and their expiry.
    fn kept(floods: &[(&'static str, usize, Option<UnixMillis>)]) -> BTreeMap<&'static str, usize> {
        let (mut memory, mut kept) = (Memory::new(100 * ENTRY_BYTES), BTreeMap::new());
        for &(owner, count, expires) in floods {
            kept.insert(owner, count);
            for number in 0..count {
                let charge = Charge { expires, ..Charge::new(owner, 0) };
                memory.set(0, &format!("{owner}/{number}"), Some(charge));
                for displaced in memory.make_room(NOW) {
                    *kept.get_mut(displaced.owner.as_str()).unwrap() -= 1;
                }
            }
        }

        let count = kept.values().sum();
        assert_eq!(memory.contents(0), (count, memory.bytes()));
        assert_eq!((memory.clear(0).len(), memory.bytes()), (count, 0));
        kept
    }

    #[test]
    fn the_affected_owners_give_way_in_any_order() {
        for expires in [None, Some(NOW + Duration::from_millis(1))] {
            let mut floods =
                [("small", 20, expires), ("large", 90, expires), ("huge", 500, expires)];
            for _ in 0..3 {
                floods.rotate_left(1);
                assert_eq!(kept(&floods), [("small", 20), ("large", 40), ("huge", 40)].into());
            }
        }
    }

    #[test]
    fn sessions_take_no_more_than_a_tenth_from_other_records() {
        for (keys, left) in [(70, 70), (500, 90)] {
            let mut floods =
                [("keys", keys, None), ("sessions", 500, Some(NOW + Duration::from_millis(1)))];
            for _ in 0..2 {
                floods.reverse();
                assert_eq!(kept(&floods), [("keys", left), ("sessions", 100 - left)].into());
            }
        }
    }

    #[test]
    fn an_owner_pays_once_for_a_shared_part_until_its_last_use_ends() {
        let (mut memory, part) = (Memory::new(0), Arc::new(()));
        for (id, owner) in [("1", "a"), ("2", "a"), ("3", "b")] {
            memory.set(0, id, Some(Charge::new(owner, 0).sharing(&part, 1_000_000)));
        }
        for (id, millions) in [("1", 2), ("3", 1), ("2", 0)] {
            memory.set(0, id, None);
            assert_eq!(memory.bytes() / 1_000_000, millions);
        }
        assert_eq!((memory.contents(0), memory.bytes()), ((0, 0), 0));
    }

    #[test]
    fn expired_sessions_give_way_first() {
        let floods =
            [("expired", 5, Some(NOW)), ("valid", 100, Some(NOW + Duration::from_millis(1)))];
        assert_eq!(kept(&floods), [("expired", 0), ("valid", 100)].into());
    }
}
