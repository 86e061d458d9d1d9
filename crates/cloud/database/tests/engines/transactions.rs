//! Tests that a transaction reads its own writes, how many round trips it takes, and how several
//! callers share one commit.

use std::collections::BTreeMap;

use casemate_aws_wire::AccountId;
use casemate_database::{
    Database, Error, Range, Reads, Record, Result, Transaction, count_round_trips,
};
use futures_util::FutureExt as _;
use futures_util::future::join_all;

use crate::servers::{Servers, connect, has_rows, run_sql};
use crate::{Item, item, open};

/// An item that can move between scopes.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Placed {
    id: String,
    scope: String,
    value: usize,
}

impl Record for Placed {
    const TABLE: &'static str = Item::TABLE;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        self.scope.clone()
    }
}

type Model = BTreeMap<String, Placed>;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }

    fn id(&mut self) -> String {
        self.below(8).to_string()
    }

    fn scope(&mut self) -> String {
        ["a", "b"][self.below(2)].into()
    }

    fn reads(&mut self) -> Reads {
        let reads = Reads::default().record::<Placed>(self.id()).list::<Placed>(&self.scope());
        reads.count(Range::scope::<Placed>(&self.scope()))
    }
}

fn account() -> AccountId {
    AccountId::new("a")
}

/// Makes one random write or read, on the transaction and on the model.
async fn step(tx: &mut Transaction, model: &mut Model, random: &mut Random, is_alone: bool) {
    let (id, scope, number) = (random.id(), random.scope(), random.below(3));
    let in_scope = Vec::from_iter(model.values().filter(|it| it.scope == scope).cloned());

    match random.below(if is_alone { 10 } else { 9 }) {
        0..=2 => {
            let placed = Placed { id: id.clone(), scope, value: number };
            tx.put(&placed).await.unwrap();
            model.insert(id, placed);
        }
        3 => {
            tx.delete::<Placed>(&id).await.unwrap();
            model.remove(&id);
        }
        4 => assert_eq!(tx.get::<Placed>(&id).await.unwrap().as_ref(), model.get(&id)),
        5 => assert_eq!(tx.list::<Placed>(&scope).await.unwrap(), in_scope),
        6 => {
            let page = Vec::from_iter(in_scope.into_iter().filter(|it| it.id > id).take(number));
            assert_eq!(tx.page::<Placed>(&scope, &id, number).await.unwrap(), page);
        }
        7 => assert_eq!(tx.count::<Placed>(&scope).await.unwrap(), in_scope.len()),
        8 => {
            let expected = model.keys().filter(|it| **it > id && it.as_str() < "6").count();
            let range = Range::between::<Placed>(None, id, "6".into());
            assert_eq!(tx.count_in(range).await.unwrap(), expected);
        }
        _ => {
            tx.delete_scope::<Placed>(&scope).await.unwrap();
            model.retain(|_, it| it.scope != scope);
        }
    }
}

/// Runs some random steps in a transaction, and then commits or abandons it. `committed` is the
/// model of the database, and is read and updated only under the transaction's lock.
async fn caller(database: &Database, committed: &std::sync::Mutex<Model>, seed: u64) {
    let mut random = Random(seed);
    let (is_alone, reads) = (random.below(5) == 0, random.reads());
    let begun = if is_alone {
        database.begin_call(&account(), reads).await
    } else {
        database.join_call(&account(), reads).await
    };

    let (mut tx, mut model) = (begun.unwrap(), committed.lock().unwrap().clone());
    for _ in 0..6 {
        step(&mut tx, &mut model, &mut random, is_alone).await;
    }

    if random.below(3) > 0 {
        *committed.lock().unwrap() = model;
        tx.commit().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn concurrent_callers_of_two_front_ends_behave_as_if_in_series() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (front_ends, model) = ([open(&url).await, open(&url).await], Default::default());
        for round in 0..12 {
            let seeds = (round * 10..round * 10 + 10).zip(front_ends.iter().cycle());
            join_all(seeds.map(|(seed, database)| caller(database, &model, seed))).await;

            let stored = front_ends[0].all::<Placed>().await.unwrap();
            assert_eq!(stored, Vec::from_iter(model.lock().unwrap().values().cloned()), "{url}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_write_takes_two_round_trips_and_one_for_each_unnamed_read() {
    let servers = Servers::get();
    for url in [servers.sqlite(), servers.postgres_alone().await] {
        let database = open(&url).await;
        let write = async |named: &[&str]| {
            let reads = Reads::default().records::<Item>(named.iter().map(ToString::to_string));
            let reads = reads.count(Range::scope::<Item>("all"));
            let mut tx = database.join_call(&account(), reads).await.unwrap();

            let count = tx.count::<Item>("all").await.unwrap();
            let value = tx.get::<Item>("a").await.unwrap().map_or(0, |it| it.value);
            tx.put(&item("a", value + 1)).await.unwrap();
            tx.put(&item("b", count.try_into().unwrap())).await.unwrap();
            tx.commit().await.unwrap();
        };

        for (named, trips) in [(&["a", "b"][..], 2), (&["a"], 3), (&[], 4)] {
            assert_eq!(count_round_trips(write(named)).await.1, trips, "{url}");
        }
    }
}

#[tokio::test]
async fn a_rehearsal_names_what_the_transaction_needs() {
    let directory = tempfile::tempdir().unwrap();
    let database = open(&format!("sqlite:{}/db?mode=rwc", directory.path().display())).await;
    let work = async |tx: &mut Transaction| {
        let count = tx.list::<Item>("all").await.unwrap().len();
        assert_eq!(tx.count::<Item>("all").await.unwrap(), count);
        tx.get::<Item>("read").await.unwrap();
        tx.put(&item("put", 1)).await.unwrap();
        tx.delete::<Item>("deleted").await.unwrap();
    };
    let mut rehearsal = database.rehearse().await.unwrap();
    work(&mut rehearsal).await;

    let write = async {
        let mut tx = database.begin_call(&account(), rehearsal.into_reads()).await.unwrap();
        work(&mut tx).await;
        tx.commit().await.unwrap();
    };

    assert_eq!(count_round_trips(write).await.1, 2);
}

async fn put_shared(database: &Database, id: impl ToString) -> Result<()> {
    let mut tx = database.join_call(&account(), Reads::default()).await?;
    tx.put(&item(id, 1)).await?;
    tx.commit().await
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn waiting_callers_share_commits_of_a_bounded_size() {
    let servers = Servers::get();
    let url = servers.postgres().await;
    let database = open(&url).await;

    let results = join_all((0..100).map(|id| put_shared(&database, id))).await;

    assert!(results.iter().all(Result::is_ok));
    let two_commits =
        "SELECT 1 FROM items HAVING COUNT(DISTINCT xmin::text) = 2 AND COUNT(*) = 100";
    assert!(has_rows(&mut connect(&url).await, two_commits).await);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_caller_that_is_refused_or_cancelled_fails_no_other() {
    let servers = Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        let cancelled = async {
            let mut tx = database.join_call(&account(), Reads::default()).await.unwrap();
            tx.put(&item("cancelled", 1)).await.unwrap();
            drop(tx.all::<Item>().now_or_never());
        };
        let gone = async { drop(put_shared(&database, "gone").now_or_never()) };

        let (first, (), (), last) = tokio::join!(
            put_shared(&database, "first"),
            cancelled,
            gone,
            put_shared(&database, "last")
        );

        first.and(last).unwrap();
        assert_eq!(database.all::<Item>().await.unwrap(), [item("first", 1), item("last", 1)]);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_name_that_postgresql_would_refuse_fails_only_its_caller() {
    let servers = Servers::get();
    let database = open(&servers.postgres().await).await;
    let long = String::from_iter((0..100).map(|_| casemate_aws_wire::ids::uuid()));

    let results = join_all(["a", "nul\0", &long, "z"].map(|id| put_shared(&database, id))).await;

    let refused = |result: &Result<()>| matches!(result, Err(Error::UnstorableName(_)));
    assert_eq!(Vec::from_iter(results.iter().map(refused)), [false, true, true, false]);
    assert_eq!(database.all::<Item>().await.unwrap(), [item("a", 1), item("z", 1)]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_failed_write_commits_nothing_and_voids_what_others_have_seen_of_it() {
    let servers = Servers::get();
    let url = servers.postgres().await;
    let database = open(&url).await;
    run_sql(&mut connect(&url).await, "ALTER TABLE items ADD CHECK (id <> 'bad')").await;
    let witness = async {
        let mut tx = database.join_call(&account(), Reads::default()).await.unwrap();
        assert!(tx.get::<Item>("good").await.unwrap().is_some());
        let basis = tx.basis().unwrap();
        drop(tx);
        basis.committed().await
    };

    let (good, seen, bad) =
        tokio::join!(put_shared(&database, "good"), witness, put_shared(&database, "bad"));

    assert!(good.is_err() && seen.is_err() && bad.is_err());
    assert_eq!(database.all::<Item>().await.unwrap(), []);
    assert_eq!(database.state().failure, None);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn named_reads_see_what_was_committed_while_the_lock_was_awaited() {
    let servers = Servers::get();
    let url = servers.postgres_alone().await;
    let (first, second, mut sql) = (open(&url).await, open(&url).await, connect(&url).await);
    let mut holder = first.begin_for(&account()).await.unwrap();
    holder.put(&item("a", 1)).await.unwrap();

    let read = async {
        let reads = Reads::default().record::<Item>("a");
        second.join_call(&account(), reads).await.unwrap().get::<Item>("a").await.unwrap()
    };
    let commit = async {
        let waits = "SELECT 1 FROM pg_locks JOIN pg_database ON oid = database \
                     WHERE datname = current_database() AND locktype = 'advisory' AND NOT granted";
        while !has_rows(&mut sql, waits).await {
            tokio::task::yield_now().await;
        }
        holder.commit().await.unwrap();
    };

    assert_eq!(tokio::join!(read, commit).0, Some(item("a", 1)));
}
