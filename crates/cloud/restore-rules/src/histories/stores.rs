//! Accounts for every store to which a database has shipped.
//!
//! A database that is rolled back knows only the store of that time. So each store that it leaves
//! gets a [`Move`] that names the next one, and is reported until then. A mark that was written
//! before the move knows only a URL, so the store is reported until the mark also names the server.

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

use super::{Address, Successor};

/// Besides its first claim, by which a store is still known after its own rollback.
const NEWEST_CLAIMS_KEPT: usize = 3;
const SETTLED_STORES_KEPT: usize = 8;
const SERVER_NAMES_KEPT: usize = 16;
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
pub struct Retirement {
    /// The URL of the store that it names. `None` if the operator has given it up.
    pub successor: Option<String>,
    /// That store's server, if the mark names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// When that happened.
    pub time: UnixMillis,
}

/// A store is its address and its claims: another file system can be mounted at the same path, and
/// a mirror on another server has the same claims.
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
    #[serde(rename = "fate")]
    pub retirement: Option<Retirement>,
}

/// A store's mark that the backup continues elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The URL of the store that was marked. Its copies have the mark too.
    pub from: String,
    /// The next store.
    pub to: Successor,
    /// When the backup moved.
    pub time: UnixMillis,
}

/// What a database remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stores {
    /// The one that it used last is the last.
    stores: Vec<KnownStore>,
    /// The names that were last found to lead to one server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    server_names: Vec<String>,
}

impl Retirement {
    /// Of a store that names `successor`.
    #[must_use]
    pub fn moved(successor: Successor, time: UnixMillis) -> Self {
        Self { successor: Some(successor.url), server: successor.server, time }
    }

    fn moved_to(&self) -> Option<Successor> {
        Some(Successor { url: self.successor.clone()?, server: self.server.clone() })
    }
}

impl KnownStore {
    /// Where it was last used.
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

    /// Whether `address` is known to lead to the place of `store`.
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

    /// The claims that tell the stores with this URL apart.
    pub fn claims_at(&self, url: &str) -> impl Iterator<Item = &Claim> {
        self.stores.iter().filter(move |it| it.url == url).flat_map(|it| &it.claims)
    }

    /// The store with this address and one of these claims.
    #[must_use]
    pub fn find(&self, address: Address<'_>, present: &[Claim]) -> Option<&KnownStore> {
        self.stores.get(self.position(address, present)?)
    }

    /// The bucket that the database has used after `former`, if the mark there lacks its server.
    /// Release 0.8.0 wrote only such marks.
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

    /// Records that `address` is another name of the current store's server, unless that store has
    /// changed since `present` was read there.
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

        // Entering it again joins the two entries.
        if let Some(current) = self.stores.pop() {
            let retirement = current.retirement.clone();
            self.enter(current, present);
            self.stores.last_mut().into_iter().for_each(|it| it.retirement.clone_from(&retirement));
        }
        true
    }

    /// A generation for a store that lacks the database's last claim, `own`, or has another address.
    /// Ancestries name a line by its generation, so no other store may have this number, not even
    /// one that a rollback has made the database forget.
    #[must_use]
    pub fn distant_generation(&self, own: u64, newest_in_store: u64, random: u64) -> u64 {
        let known = self.stores.iter().flat_map(|it| &it.claims).map(|it| it.generation);
        known.fold(own.max(newest_in_store), u64::max) + SKIPPED_MIN + random % SKIPPED_SPAN
    }

    /// Records the use of `store`, which has the remembered claims in `present` besides its own.
    pub fn enter(&mut self, mut store: KnownStore, present: &[Claim]) {
        let index = self.position(store.address(), present);
        let has_stayed = index.is_some_and(|it| it + 1 == self.stores.len());
        if let Some(previous) = self.stores.last_mut().filter(|_| !has_stayed) {
            // Its mark names, or could be taken to name, a store that may hold other writes.
            let here = Successor::from(store.address());
            previous.retirement.take_if(|it| it.moved_to().is_some_and(|to| to != here));
        }
        if let Some(mut known) = index.map(|it| self.stores.remove(it)) {
            known.claims.retain(|it| present.contains(it) && !store.claims.contains(it));
            store.claims.splice(..0, known.claims);
            store.retirement = known.retirement.filter(|_| has_stayed);
        }
        if let Some(surplus) = store.claims.len().checked_sub(1 + NEWEST_CLAIMS_KEPT) {
            store.claims.drain(1..=surplus);
        }
        let mut settled = self.stores.iter().filter(|it| it.retirement.is_some()).count();
        self.stores.retain(|it| {
            let is_surplus = it.retirement.is_some() && settled > SETTLED_STORES_KEPT;
            settled -= usize::from(is_surplus);
            !is_surplus
        });
        self.stores.push(store);
    }

    /// Records that `store` has been marked, unless that is known.
    pub fn settle(&mut self, store: &KnownStore, retirement: &Retirement) {
        let shares_claim = |it: &KnownStore| it.claims.iter().any(|it| store.claims.contains(it));
        let is_same = |it| self.is_at(it, store.address()) && shares_claim(it);
        let same = Vec::from_iter(self.stores.iter().map(is_same));
        for (known, _) in self.stores.iter_mut().zip(same).filter(|(_, is_same)| *is_same) {
            known.retirement.take_if(|it| it.moved_to() != retirement.moved_to());
            known.retirement.get_or_insert_with(|| retirement.clone());
        }
    }

    /// The mark with which the store at `address` names `to`, in the place of its `standing` one.
    ///
    /// # Errors
    /// The standing mark's successor, if that is another store that may have later writes.
    pub fn mark_for(
        &self,
        address: Address<'_>,
        to: Successor,
        standing: Option<&Move>,
        now: UnixMillis,
    ) -> Result<Move, Successor> {
        let from = address.url.into();
        // A mark that was copied to its destination says nothing about this move.
        let standing = standing.filter(|it| !it.to.may_be(address));
        let Some(standing) = standing else { return Ok(Move { from, to, time: now }) };

        match standing.to.join(&to) {
            // The time decides which restores the store refuses, so it stays that of the move.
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

    /// Gives up the former stores.
    pub fn give_up(&mut self, time: UnixMillis) {
        let unsettled = Vec::from_iter(self.unsettled().cloned());
        for store in self.stores.iter_mut().filter(|it| unsettled.contains(it)) {
            store.retirement = Some(Retirement { time, ..Retirement::default() });
        }
    }

    /// Whether a mark in the store at `address` points to writes that the database may lack. It does not
    /// if it was copied to its destination, or if the database has been there since, and has all
    /// the writes of every store on the way.
    #[must_use]
    pub fn must_heed(&self, mark: &Move, address: Address<'_>) -> bool {
        let has_left =
            |it: &KnownStore| it.retirement.as_ref().is_some_and(|it| it.time > mark.time);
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
        let (old, new) = (bucket("https://old", 1), bucket("https://new/", 500));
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
        let (first, second) = (marked("file:a", "s3://bb"), marked("s3://bb", "s3://a"));
        let (third, last) = (marked("s3://a", "file:c"), store("file:c", 9));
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
