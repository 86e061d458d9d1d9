//! Accounts for every store to which a database has shipped.
//!
//! A database that is rolled back knows only the store of that time. So each store that it leaves
//! gets a [`Move`] that names the next one, and is reported until then.

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

/// Besides its first claim, by which a store is still known after its own rollback.
const NEWEST_CLAIMS_KEPT: usize = 3;
const SETTLED_STORES_KEPT: usize = 8;
/// How many numbers the first generation after a change of the store skips.
const SKIPPED_MIN: u64 = 100;
const SKIPPED_SPAN: u64 = 100_000;

/// The object with which a writer has reserved a generation. Its content is random.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The generation.
    pub generation: u64,
    /// Of its header.
    pub digest: String,
}

/// What has become of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fate {
    /// The store that it names. `None` if the operator has given it up.
    pub successor: Option<String>,
    /// When that happened.
    pub time: UnixMillis,
}

/// A store is its URL and its claims: another file system can be mounted at the same path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// As in `backup.url`.
    pub url: String,
    /// The server of a bucket, when it was last used.
    pub endpoint: Option<String>,
    /// That of the database which used it last.
    pub incarnation: String,
    /// Some of those that the database has made there, the oldest first.
    pub claims: Vec<Claim>,
    /// `None` until the store is marked or given up.
    pub fate: Option<Fate>,
}

/// A store's mark that the backup continues elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The URL of the next store.
    pub to: String,
    /// When the backup moved.
    pub time: UnixMillis,
}

/// What a database remembers. The store that it used last is the last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stores(Vec<KnownStore>);

impl KnownStore {
    fn is(&self, url: &str, present: &[Claim]) -> bool {
        self.url == url && self.claims.iter().any(|it| present.contains(it))
    }
}

impl Stores {
    /// The store that the database has used last.
    #[must_use]
    pub fn current(&self) -> Option<&KnownStore> {
        self.0.last()
    }

    /// The claims that tell the stores with this URL apart.
    pub fn claims_at(&self, url: &str) -> impl Iterator<Item = &Claim> {
        self.0.iter().filter(move |it| it.url == url).flat_map(|it| &it.claims)
    }

    /// The store with this URL and one of these claims.
    #[must_use]
    pub fn find(&self, url: &str, present: &[Claim]) -> Option<&KnownStore> {
        self.0.iter().rfind(|it| it.is(url, present))
    }

    /// The former stores that are neither marked nor given up.
    pub fn unsettled(&self) -> impl Iterator<Item = &KnownStore> {
        self.0.iter().rev().skip(1).filter(|it| it.fate.is_none())
    }

    /// A generation for a store that lacks the database's last claim, `own`, or has another URL.
    /// Ancestries name a line by its generation, so no other store may have this number, not even
    /// one that a rollback has made the database forget.
    #[must_use]
    pub fn distant_generation(&self, own: u64, newest_in_store: u64, random: u64) -> u64 {
        let known = self.0.iter().flat_map(|it| &it.claims).map(|it| it.generation);
        known.fold(own.max(newest_in_store), u64::max) + SKIPPED_MIN + random % SKIPPED_SPAN
    }

    /// Records the use of `store`, which has the remembered claims in `present` besides its own.
    pub fn enter(&mut self, mut store: KnownStore, present: &[Claim]) {
        let index = self.0.iter().rposition(|it| it.is(&store.url, present));
        let has_stayed = index.is_some_and(|it| it + 1 == self.0.len());
        if let Some(previous) = self.0.last_mut().filter(|_| !has_stayed) {
            // Its mark names a store that may hold other writes.
            previous.fate.take_if(|it| it.successor.as_ref().is_some_and(|to| *to != store.url));
        }
        if let Some(mut known) = index.map(|it| self.0.remove(it)) {
            known.claims.retain(|it| present.contains(it) && !store.claims.contains(it));
            store.claims.splice(..0, known.claims);
            store.fate = known.fate.filter(|_| has_stayed);
        }
        if let Some(surplus) = store.claims.len().checked_sub(1 + NEWEST_CLAIMS_KEPT) {
            store.claims.drain(1..=surplus);
        }
        let mut settled = self.0.iter().filter(|it| it.fate.is_some()).count();
        self.0.retain(|it| {
            let is_surplus = it.fate.is_some() && settled > SETTLED_STORES_KEPT;
            settled -= usize::from(is_surplus);
            !is_surplus
        });
        self.0.push(store);
    }

    /// Records that `store` has been marked, unless that is known.
    pub fn settle(&mut self, store: &KnownStore, fate: &Fate) {
        let same = self.0.iter_mut().filter(|it| it.is(&store.url, &store.claims));
        for known in same {
            known.fate.take_if(|it| it.successor != fate.successor);
            known.fate.get_or_insert_with(|| fate.clone());
        }
    }

    /// Records that the current store's mark is withdrawn.
    pub fn cancel_move(&mut self) {
        if let Some(current) = self.0.last_mut() {
            current.fate = None;
        }
    }

    /// Gives up the former stores.
    pub fn give_up(&mut self, time: UnixMillis) {
        for store in self.0.iter_mut().rev().skip(1) {
            store.fate.get_or_insert(Fate { successor: None, time });
        }
    }

    /// Whether a mark in the store at `url` points to writes that the database may lack. It does not
    /// if it was copied to its destination, or if the database has been there since, and has all
    /// the writes of every store on the way.
    #[must_use]
    pub fn must_heed(&self, mark: &Move, url: &str) -> bool {
        let has_left = |it: &KnownStore| it.fate.as_ref().is_some_and(|it| it.time > mark.time);
        let has_returned = self.0.iter().any(|it| it.url == mark.to && has_left(it))
            && self.unsettled().all(|it| it.url == url);
        mark.to != url && !has_returned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(generations: impl IntoIterator<Item = u64>) -> Vec<Claim> {
        generations
            .into_iter()
            .map(|it| Claim { generation: it, digest: String::new() })
            .collect()
    }

    fn store(url: &str, generation: u64) -> KnownStore {
        KnownStore { url: url.into(), claims: claims([generation]), ..KnownStore::default() }
    }

    #[test]
    fn a_store_is_known_by_its_first_claim_after_many_generations_and_its_own_rollback() {
        let mut stores = Stores::default();
        (1..=20).for_each(|it| stores.enter(store("a", it), &claims(1..it)));
        assert_eq!(stores.current().unwrap().claims, claims([1, 18, 19, 20]));
        stores.enter(store("a", 500), &claims(1..5));
        assert_eq!(stores.unsettled().count(), 0);
        stores.enter(store("a", 900), &[]);
        assert_eq!(stores.unsettled().count(), 1);
    }

    #[test]
    fn only_settled_stores_are_forgotten() {
        let mut stores = Stores::default();
        for generation in 1..=30 {
            stores.enter(store("a", generation), &[]);
            if generation > 10 {
                stores.settle(&store("a", generation), &Fate::default());
            }
        }
        assert_eq!((stores.unsettled().count(), stores.0.len()), (10, 11 + SETTLED_STORES_KEPT));
    }
}
