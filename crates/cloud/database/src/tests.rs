//! Two handles on one SQLite file stand for two front ends. `tests/engines` covers PostgreSQL.

use std::time::Duration;

use crate::{Cache, Database, Error, Evict, LastKnown, Migration, Record, Schema};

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
