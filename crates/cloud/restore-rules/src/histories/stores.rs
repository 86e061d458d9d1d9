//! Keeps track of every backup store that a database has used, so that no writes are forgotten in a
//! store that the installation has left.
//!
//! A database that is rolled back knows only the store that it used at that time. So each store
//! that the database leaves gets a *move mark* ([`Move`]) that names the next store. A former store
//! is *unsettled*, and `status` reports it, until it has that mark or the operator gives it up.
//!
//! A mark that is written before the move can name only the next store's URL. The former store then
//! stays unsettled until the mark also names the server.

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

use super::{Address, Successor};

/// How many of its newest claims are remembered for each store. The first claim is kept as well, so
/// that the store is still recognized after it has been rolled back.
const NEWEST_CLAIMS_KEPT: usize = 3;
const SETTLED_STORES_KEPT: usize = 8;
const SERVER_NAMES_KEPT: usize = 16;
/// The first generation in another store skips at least this many numbers, plus a random amount
/// below `SKIPPED_SPAN`.
const SKIPPED_MIN: u64 = 100;
const SKIPPED_SPAN: u64 = 100_000;

/// Identifies the object with which a writer has reserved a generation. That object has random
/// content, so its digest also identifies the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The generation that was reserved.
    pub generation: u64,
    /// The digest of the object's header.
    pub digest: String,
}

/// How a former store was settled: it was marked as moved, or the operator gave it up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retirement {
    /// The URL of the next store. `None` if the operator has given this store up.
    pub successor: Option<String>,
    /// The next store's server, if the mark names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// When the store was marked or given up.
    pub time: UnixMillis,
}

/// A store that the database has used.
///
/// A store is identified by its address and its claims together. The address is not enough, because
/// another file system can be mounted at the same path. The claims are not enough, because a mirror
/// on another server has the same ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// The store's `backup.url`.
    pub url: String,
    /// The store's `backup.endpoint` when it was last used.
    pub endpoint: Option<String>,
    /// The id of the database that last used the store.
    pub incarnation: String,
    /// The first and the newest claims that the database has made in the store, oldest first.
    pub claims: Vec<Claim>,
    /// `None` until the store is marked or given up.
    #[serde(rename = "fate")]
    pub retirement: Option<Retirement>,
}

/// A move mark: a store's statement that the backup continues in another store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The URL of the store that was marked. A copy of that store has the mark too, so this can
    /// differ from the store in which the mark was found.
    pub from: String,
    /// The next store.
    pub to: Successor,
    /// When the backup moved.
    pub time: UnixMillis,
}

/// The stores that a database has used. This value is kept in the database itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stores {
    /// The stores in the order of their use. The last one is the current store.
    stores: Vec<KnownStore>,
    /// Endpoints that are known to be names of one and the same server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    server_names: Vec<String>,
}

impl Retirement {
    /// Creates the retirement of a store that was marked as moved to `successor`.
    #[must_use]
    pub fn moved(successor: Successor, time: UnixMillis) -> Self {
        Self { successor: Some(successor.url), server: successor.server, time }
    }

    fn moved_to(&self) -> Option<Successor> {
        Some(Successor { url: self.successor.clone()?, server: self.server.clone() })
    }
}

impl KnownStore {
    /// The address at which the store was last used.
    #[must_use]
    pub fn address(&self) -> Address<'_> {
        Address { url: &self.url, endpoint: self.endpoint.as_deref() }
    }

    /// Whether `present` has the last claim that the database has made in this store.
    #[must_use]
    pub fn has_newest_claim_in(&self, present: &[Claim]) -> bool {
        self.claims.last().is_some_and(|it| present.contains(it))
    }
}

impl Stores {
    /// The store that the database has used last.
    #[must_use]
    pub fn current(&self) -> Option<&KnownStore> {
        self.stores.last()
    }

    /// Whether `address` is the address of `store`, possibly under another name of its server.
    #[must_use]
    pub fn is_at(&self, store: &KnownStore, address: Address<'_>) -> bool {
        let servers = [store.address().server(), address.server()];
        let is_alias = |server: &&str| self.server_names.iter().any(|it| it == server);
        store.url == address.url && (servers[0] == servers[1] || servers.iter().all(is_alias))
    }

    fn position(&self, address: Address<'_>, present: &[Claim]) -> Option<usize> {
        let has_claim = |store: &KnownStore| store.claims.iter().any(|it| present.contains(it));
        self.stores.iter().rposition(|it| self.is_at(it, address) && has_claim(it))
    }

    /// The remembered claims of all stores with this URL. The caller looks for them in the store at
    /// that URL, and passes those that it finds as `present` to the other methods.
    pub fn claims_at(&self, url: &str) -> impl Iterator<Item = &Claim> {
        self.stores.iter().filter(move |it| it.url == url).flat_map(|it| &it.claims)
    }

    /// The known store that has this address and at least one of the claims in `present`.
    #[must_use]
    pub fn find(&self, address: Address<'_>, present: &[Claim]) -> Option<&KnownStore> {
        self.stores.get(self.position(address, present)?)
    }

    /// If the move mark in `former` names only a URL, returns the complete name of the bucket that
    /// the database went on to use. Release 0.8.0 never wrote the server into a mark.
    #[must_use]
    pub fn unnamed_successor(&self, former: &KnownStore) -> Option<Successor> {
        let named = former.retirement.as_ref()?.moved_to().filter(|it| it.server.is_none())?;
        let mut later = self.stores.iter().skip_while(|it| *it != former).skip(1);
        let next = later.find(|it| it.url == named.url)?;
        Some(Successor::from(next.address())).filter(|it| it.server.is_some())
    }

    fn is_settled(&self, store: &KnownStore) -> bool {
        store.retirement.is_some() && self.unnamed_successor(store).is_none()
    }

    /// The former stores that are neither completely marked nor given up.
    pub fn unsettled(&self) -> impl Iterator<Item = &KnownStore> {
        self.stores.iter().rev().skip(1).filter(|it| !self.is_settled(it))
    }

    /// Records that `address` is another name of the current store's server.
    ///
    /// `present` holds the claims that were found at `address`. Returns `false`, and records
    /// nothing, if the current store has another URL or its newest claim is not among them.
    pub fn recognize(&mut self, address: Address<'_>, present: &[Claim]) -> bool {
        let has_newest = |store: &&KnownStore| store.has_newest_claim_in(present);
        let Some(current) = self.current().filter(|it| it.url == address.url).filter(has_newest)
        else {
            return false;
        };

        let servers = [current.address().server(), address.server()].map(String::from);
        if !servers.iter().any(|it| self.server_names.contains(it)) {
            self.server_names.clear();
        }
        self.server_names.retain(|it| !servers.contains(it));
        self.server_names.extend(servers);
        self.server_names.drain(..self.server_names.len().saturating_sub(SERVER_NAMES_KEPT));

        // Each name may have had its own entry. Entering the current store again joins the two.
        if let Some(current) = self.stores.pop() {
            let retirement = current.retirement.clone();
            self.enter(current, present);
            self.stores.last_mut().into_iter().for_each(|it| it.retirement.clone_from(&retirement));
        }
        true
    }

    /// Chooses the next generation for a store that lacks the database's last claim, or that has
    /// another address. `own` is the generation of that claim.
    ///
    /// Ancestries identify a line by its generation, so no other store may have used the number. A
    /// rollback can make the database forget a store, so the number skips ahead by a random amount.
    #[must_use]
    pub fn distant_generation(&self, own: u64, newest_in_store: u64, random: u64) -> u64 {
        let known = self.stores.iter().flat_map(|it| &it.claims).map(|it| it.generation);
        known.fold(own.max(newest_in_store), u64::max) + SKIPPED_MIN + random % SKIPPED_SPAN
    }

    /// Makes `store` the current store. `present` holds the remembered claims that were found in
    /// it, by which an existing entry is recognized and continued.
    pub fn enter(&mut self, mut store: KnownStore, present: &[Claim]) {
        let index = self.position(store.address(), present);
        let has_stayed = index.is_some_and(|it| it + 1 == self.stores.len());
        if let Some(previous) = self.stores.last_mut().filter(|_| !has_stayed) {
            // If the previous store's mark does not name exactly this store, it may point to a
            // store with other writes. The previous store then counts as unsettled again.
            let here = Successor::from(store.address());
            previous.retirement.take_if(|it| it.moved_to().is_some_and(|to| to != here));
        }

        // Continue the store's existing entry, if it has one.
        if let Some(mut known) = index.map(|it| self.stores.remove(it)) {
            known.claims.retain(|it| present.contains(it) && !store.claims.contains(it));
            store.claims.splice(..0, known.claims);
            store.retirement = known.retirement.filter(|_| has_stayed);
        }

        if let Some(surplus) = store.claims.len().checked_sub(1 + NEWEST_CLAIMS_KEPT) {
            store.claims.drain(1..=surplus);
        }

        // Forget the oldest settled stores. An unsettled store is never forgotten.
        let mut settled = self.stores.iter().filter(|it| it.retirement.is_some()).count();
        self.stores.retain(|it| {
            let is_surplus = it.retirement.is_some() && settled > SETTLED_STORES_KEPT;
            settled -= usize::from(is_surplus);
            !is_surplus
        });

        self.stores.push(store);
    }

    /// Records that `store` has been marked as moved. An existing record of the same move keeps its
    /// time.
    pub fn settle(&mut self, store: &KnownStore, retirement: &Retirement) {
        let shares_claim =
            |known: &KnownStore| known.claims.iter().any(|it| store.claims.contains(it));
        let is_same = |it| self.is_at(it, store.address()) && shares_claim(it);
        let same = Vec::from_iter(self.stores.iter().map(is_same));
        for (known, _) in self.stores.iter_mut().zip(same).filter(|(_, is_same)| *is_same) {
            known.retirement.take_if(|it| it.moved_to() != retirement.moved_to());
            known.retirement.get_or_insert_with(|| retirement.clone());
        }
    }

    /// Returns the mark to write so that the store at `address` names `to` as its successor.
    /// `standing` is the mark that the store already has.
    ///
    /// # Errors
    /// Returns the standing mark's successor if that is a different store, which may have later
    /// writes.
    pub fn mark_for(
        &self,
        address: Address<'_>,
        to: Successor,
        standing: Option<&Move>,
        now: UnixMillis,
    ) -> Result<Move, Successor> {
        let from = address.url.into();
        // A mark that names this very store came with a copy of its predecessor, and is ignored.
        let standing = standing.filter(|it| !it.to.may_be(address));
        let Some(standing) = standing else { return Ok(Move { from, to, time: now }) };

        match standing.to.join(&to) {
            // The time decides which restores the store refuses, so the original time is kept.
            Some(to) => Ok(Move { to, ..standing.clone() }),
            None if self.must_heed(standing, address) => Err(standing.to.clone()),
            None => Ok(Move { from, to, time: now }),
        }
    }

    /// Records that the current store's mark is withdrawn.
    pub fn cancel_move(&mut self) {
        if let Some(current) = self.stores.last_mut() {
            current.retirement = None;
        }
    }

    /// Settles every unsettled store by recording that the operator has given it up.
    pub fn give_up(&mut self, time: UnixMillis) {
        let unsettled = Vec::from_iter(self.unsettled().cloned());
        for store in self.stores.iter_mut().filter(|it| unsettled.contains(it)) {
            store.retirement = Some(Retirement { time, ..Retirement::default() });
        }
    }

    /// Whether a move mark in the store at `address` points to writes that the database may lack.
    ///
    /// The mark can be ignored in two cases:
    ///
    /// - It names the store at `address`, so it was only copied there from the former store.
    /// - The database has used the successor and returned, and every store on the way is settled.
    #[must_use]
    pub fn must_heed(&self, mark: &Move, address: Address<'_>) -> bool {
        let has_left =
            |store: &KnownStore| store.retirement.as_ref().is_some_and(|it| it.time > mark.time);
        let has_returned =
            self.stores.iter().any(|it| mark.to.may_be(it.address()) && has_left(it))
                && self.unsettled().all(|it| self.is_at(it, address));
        !mark.to.may_be(address) && !has_returned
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

    fn bucket(endpoint: &str, generation: u64) -> KnownStore {
        KnownStore { endpoint: Some(endpoint.into()), ..store("s3://a", generation) }
    }

    #[test]
    fn a_mirror_on_another_server_is_another_store_and_a_new_name_is_not() {
        let old = bucket("https://old", 1);
        let new = bucket("https://new/", 500);
        let mut stores = Stores::default();
        stores.enter(old.clone(), &[]);
        stores.enter(new.clone(), &claims([1]));
        assert!(!stores.recognize(old.address(), &claims([1])));
        assert_eq!(Vec::from_iter(stores.unsettled()), [&old]);

        let to = Successor::from(new.address());
        let mark = Move { from: old.url.clone(), to, time: UnixMillis(0) };
        assert!(stores.must_heed(&mark, old.address()) && !stores.must_heed(&mark, new.address()));

        assert!(stores.recognize(old.address(), &claims([1, 500])));
        assert_eq!(stores.current().unwrap().claims, claims([1, 500]));
        stores.enter(bucket("https://old", 500), &claims([1, 500]));
        assert_eq!(stores.stores.len(), 1);
    }

    #[test]
    fn each_mark_of_an_earlier_release_awaits_its_own_successors_server() {
        let marked = |url: &str, to: &str| KnownStore {
            retirement: Some(Retirement::moved(Successor::at(to), UnixMillis(0))),
            endpoint: Some(format!("https://{}", url.len())),
            ..store(url, 1)
        };
        let first = marked("file:a", "s3://bb");
        let second = marked("s3://bb", "s3://a");
        let third = marked("s3://a", "file:c");
        let last = store("file:c", 9);
        let all = vec![first.clone(), second.clone(), third.clone(), last];
        let mut stores = Stores { stores: all, ..Stores::default() };
        assert_eq!(Vec::from_iter(stores.unsettled()), [&second, &first]);
        assert_eq!(stores.unnamed_successor(&second), Some(third.address().into()));

        let next = stores.unnamed_successor(&first).unwrap();
        assert_eq!(next, second.address().into());
        stores.settle(&first, &Retirement::moved(next, UnixMillis(1)));
        assert_eq!(Vec::from_iter(stores.unsettled()), [&second]);
        stores.give_up(UnixMillis(2));
        assert_eq!(stores.unsettled().count(), 0);
    }

    #[test]
    fn only_settled_stores_are_forgotten() {
        let mut stores = Stores::default();
        for generation in 1..=30 {
            stores.enter(store("a", generation), &[]);
            if generation > 10 {
                stores.settle(&store("a", generation), &Retirement::default());
            }
        }
        assert_eq!(
            (stores.unsettled().count(), stores.stores.len()),
            (10, 11 + SETTLED_STORES_KEPT)
        );
    }
}
