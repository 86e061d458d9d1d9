//! Tests on SQLite, in which two handles on one file stand for two front ends. `tests/engines` also
//! covers PostgreSQL.

use std::time::Duration;

use crate::engine::Purpose;
use crate::journal::{self, Change};
use crate::{
    Cache, Charge, Database, Error, Evict, LastKnown, Migration, Record, Schema, Sorted, Views,
};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Counter(u32);

impl Record for Counter {
    const TABLE: &'static str = "counters";

    fn id(&self) -> String {
        "only".into()
    }

    fn scope(&self) -> String {
        "all".into()
    }
}

async fn front_ends() -> (tempfile::TempDir, Database, Database) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
    let schema = Schema { component: "test", migrations: &[Migration::Tables(&["counters"])] };
    let first = Database::open(&url).await.unwrap();
    first.migrate(&schema).await.unwrap();
    first.put(&Counter(0)).await.unwrap();
    let second = Database::open(&url).await.unwrap();

    second.migrate(&schema).await.unwrap();
    (directory, first, second)
}

#[tokio::test]
async fn concurrent_updates_are_not_lost() {
    let (_directory, first, second) = front_ends().await;

    let count = async |database: &Database| {
        for _ in 0..20 {
            database.update("only", |counter: &mut Counter| counter.0 += 1).await.unwrap();
        }
    };

    tokio::join!(count(&first), count(&second), count(&second));
    assert_eq!(first.page::<Counter>("all", "", 5).await.unwrap(), [Counter(60)]);
}

#[tokio::test]
async fn a_dropped_transaction_changes_nothing() {
    let (_directory, database, _) = front_ends().await;
    database.begin().await.unwrap().delete::<Counter>("only").await.unwrap();
    assert_eq!(database.begin().await.unwrap().count::<Counter>("all").await.unwrap(), 1);
}

#[tokio::test]
async fn a_rehearsal_neither_waits_nor_writes() {
    let (_directory, database, _) = front_ends().await;
    let _held = database.begin().await.unwrap();
    let mut rehearsal = database.rehearse().await.unwrap();
    rehearsal.put(&Counter(1)).await.unwrap();
    rehearsal.delete::<Counter>("only").await.unwrap();
    rehearsal.commit().await.unwrap();
    assert_eq!(database.get("only").await.unwrap(), Some(Counter(0)));
}

#[tokio::test]
async fn a_write_invalidates_the_caches_of_both_front_ends() {
    let (_directory, first, second) = front_ends().await;
    let caches =
        [&first, &second].map(|database| Cache::new(database, 8, &[("counters", Evict::Id)]));

    for cache in &caches {
        cache.get_or_load("only", || async { Ok::<_, Error>(Some(0)) }).await.unwrap();
        assert!(cache.get("only").is_some());
    }

    let mut written = second.watch(&["counters"]);
    first.put(&Counter(1)).await.unwrap();
    assert!(caches[0].get("only").is_none());
    written.changed().await.unwrap();
    assert!(caches[1].get("only").is_none());
}

#[tokio::test]
async fn a_value_that_was_reloaded_after_a_write_stays_cached() {
    let (_directory, first, second) = front_ends().await;
    // These writes pass through both feeds after everything that was written before them.
    let settle = async || {
        for (writer, reader) in [(&first, &second), (&second, &first)] {
            writer.journal_head().await.unwrap();
            let mut written = reader.watch(&["blobs"]);
            let mut connection = writer.shared.pool.connection();
            let marker = [Change::new("blobs", String::new(), String::new())];
            connection.begin(Purpose::Write, "").await.unwrap();
            journal::append(&mut connection, &marker).unwrap();
            assert!(connection.commit().await.is_ok());
            written.changed().await.unwrap();
        }
    };
    settle().await;
    let cache = Cache::new(&first, 8, &[("counters", Evict::Id)]);

    first.put(&Counter(1)).await.unwrap();
    cache.get_or_load("only", || async { Ok::<_, Error>(Some(1)) }).await.unwrap();
    settle().await;
    assert!(cache.get("only").is_some());
}

#[tokio::test]
async fn a_load_that_overlaps_a_write_is_not_cached() {
    let (_directory, database, _) = front_ends().await;
    let cache = Cache::new(&database, 8, &[("counters", Evict::Scope)]);
    let load = || async { database.put(&Counter(1)).await.map(|()| Some(Counter(0))) };
    assert!(cache.get_or_load("all", load).await.unwrap().is_some());
    assert!(cache.get("all").is_none());
}

#[tokio::test]
async fn a_load_that_overlaps_a_write_to_another_key_is_cached() {
    let (_directory, database, _) = front_ends().await;
    let cache = Cache::new(&database, 8, &[("counters", Evict::Scope)]);
    let load = || async { database.put(&Counter(1)).await.map(|()| Some(Counter(0))) };
    cache.get_or_load("other", load).await.unwrap();
    assert!(cache.get("other").is_some());
}

#[tokio::test]
async fn a_preload_that_overlaps_a_write_is_not_cached() {
    let (_directory, database, _) = front_ends().await;
    let cache = Cache::new(&database, 8, &[("counters", Evict::Id)]);
    let keys = ["only".to_owned(), "other".to_owned()];
    let reservation = cache.reserve(&keys);
    database.put(&Counter(1)).await.unwrap();
    keys.iter().for_each(|key| reservation.store(key, Counter(0)));
    assert_eq!(cache.reserve(&keys).keys(), ["only"]);
}

#[tokio::test]
async fn values_that_are_cached_on_use_displace_the_oldest_of_the_largest_owner() {
    let (_directory, database, _) = front_ends().await;
    database.on_use().set_limit(1_050_000);
    let cache = Cache::new(&database, 1_000, &[("counters", Evict::All)])
        .charging(|owner: &&str| Charge::new(owner, 100_000));

    let keys = Vec::from_iter((0..100).map(|it| it.to_string()));
    for (number, key) in keys.iter().enumerate() {
        let owner = if number < 2 { "quiet" } else { "greedy" };
        cache.get_or_load(key, || async { Ok::<_, Error>(Some(owner)) }).await.unwrap();
    }

    let cached = Vec::from_iter(keys.iter().filter(|key| cache.get(key).is_some()));
    assert_eq!(cached, ["0", "1", "92", "93", "94", "95", "96", "97", "98", "99"]);

    database.put(&Counter(1)).await.unwrap();
    assert_eq!(database.on_use().bytes(), 0);
}

#[tokio::test]
async fn a_view_is_charged_until_it_is_kept_and_gives_way_or_fails_beyond_the_limit() {
    let (_directory, database, _) = front_ends().await;
    let (views, on_use) = (Views::<Sorted<Counter>>::new(&database, 8), database.on_use());

    database.put(&Counter(1)).await.unwrap();
    views.get("all").await.unwrap();
    let bytes = on_use.bytes();

    views.keep("all");
    assert!(bytes > 0 && on_use.bytes() == 0);

    views.release("all");
    on_use.set_limit(bytes - 1);
    assert_eq!(views.get("all").await.unwrap().records().len(), 1);
    assert!(views.cached("all").is_none() && on_use.oversized().is_empty());

    on_use.set_limit(1);
    assert!(matches!(views.get("all").await, Err(Error::TooLarge(_))));
    assert_eq!((on_use.bytes(), on_use.oversized().len()), (0, 1));
}

#[tokio::test]
async fn the_last_known_value_stands_in_for_a_failed_read() {
    let (_directory, database, _) = front_ends().await;
    let known = LastKnown::new(&database);
    let outage = || async { Err(Error::Unavailable("down".into())) };
    assert_eq!(known.read("a", async { Ok(1) }).await.unwrap(), 1);
    assert_eq!(known.read("a", outage()).await.unwrap(), 1);
    assert!(known.read("b", outage()).await.is_err());
}

#[tokio::test]
async fn a_lease_has_one_holder_until_it_expires() {
    let (_directory, first, second) = front_ends().await;
    let hour = Duration::from_secs(3600);
    assert!(first.acquire_lease("job", "a", hour).await.unwrap());
    assert!(!second.acquire_lease("job", "b", hour).await.unwrap());
    assert!(first.acquire_lease("job", "a", Duration::ZERO).await.unwrap());
    assert!(second.acquire_lease("job", "b", hour).await.unwrap());
}

#[tokio::test]
async fn a_newer_schema_is_refused() {
    let (_directory, database, _) = front_ends().await;
    let older = Schema { component: "test", migrations: &[] };
    assert!(matches!(database.migrate(&older).await, Err(Error::NewerSchema("test", 1))));
}

#[tokio::test]
async fn a_blob_of_several_parts_is_read_back() {
    let (_directory, first, second) = front_ends().await;
    let bytes: Vec<u8> = (0..251).cycle().take(2_500_000).collect();
    first.put_blob("backup", &bytes).await.unwrap();
    assert!(second.get_blob("backup").await.unwrap() == Some(bytes));
    first.delete_blob("backup").await.unwrap();
    assert_eq!(second.get_blob("backup").await.unwrap(), None);
}
