//! Tests that callers who wait for the same cached value share one load, but never a load that a
//! write has made outdated.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use casemate_aws_wire::AccountId;
use casemate_database::{Cache, Database, Evict, Record as _, Sorted, Views};
use futures_util::FutureExt as _;
use futures_util::future::{MaybeDone, join_all, maybe_done};
use tempfile::TempDir;
use tokio::sync::Semaphore;

use crate::{Item, item, open};

const CALLERS: usize = 16;

async fn sqlite() -> (TempDir, Database) {
    let directory = tempfile::tempdir().unwrap();
    let database = open(&format!("sqlite:{}/db?mode=rwc", directory.path().display())).await;
    (directory, database)
}

async fn write(database: &Database, value: i64) {
    database.put_for(&AccountId::new("a"), &item("id", value)).await.unwrap();
}

/// Polls a call once, so that it runs until its first wait, and returns a future for the rest.
fn arrive<F: Future>(call: F) -> impl Future<Output = F::Output> {
    let mut call: Pin<Box<MaybeDone<F>>> = Box::pin(maybe_done(call));
    call.as_mut().now_or_never();
    async move {
        call.as_mut().await;
        call.as_mut().take_output().unwrap()
    }
}

#[tokio::test]
async fn callers_share_a_load_that_no_write_had_invalidated_when_they_arrived() {
    let (_directory, database) = sqlite().await;
    let cache = Cache::<usize>::new(&database, 8, &[(Item::TABLE, Evict::Id)]);
    let loads = Cell::new(0);
    let gate = Semaphore::new(0);
    let load = || async {
        let number = loads.replace(loads.get() + 1);
        gate.acquire().await.map(|_open| Some(number))
    };
    let callers = || Vec::from_iter((0..CALLERS).map(|_| arrive(cache.get_or_load("id", load))));

    let early = callers();
    write(&database, 1).await;
    let late = callers();
    gate.add_permits(1);

    let values = join_all(early.into_iter().chain(late)).await;
    let values = Vec::from_iter(values.into_iter().map(|it| *it.unwrap().unwrap()));
    assert_eq!(values, [[0; CALLERS], [1; CALLERS]].concat());
    assert_eq!(cache.get("id").as_deref(), Some(&1));
}

#[tokio::test]
async fn a_load_that_fails_finds_nothing_or_is_cancelled_decides_nothing_for_its_waiters() {
    let (_directory, database) = sqlite().await;
    for outcome in [Some(Err(())), Some(Ok(None)), None] {
        let cache = Cache::<u8>::new(&database, 8, &[]);
        let gate = Semaphore::new(0);
        let first = arrive(cache.get_or_load("id", || async {
            drop(gate.acquire().await);
            outcome.unwrap()
        }));
        let second = arrive(cache.get_or_load("id", || async { Ok::<_, ()>(Some(7)) }));

        gate.add_permits(1);
        match outcome {
            Some(_) => assert!(!matches!(first.await, Ok(Some(_)))),
            None => drop(first),
        }
        assert_eq!(second.await, Ok(Some(Arc::new(7))));
    }
}

#[tokio::test]
async fn a_write_marks_the_value_of_its_scope_whether_that_is_cached_or_being_loaded() {
    let (_directory, database) = sqlite().await;
    let mark = |it: &AtomicBool| it.store(true, Ordering::Relaxed);
    let [cached, loading, reserved] =
        [(); 3].map(|()| Cache::new(&database, 8, &[]).marking(&database, Item::TABLE, mark));
    let gate = Semaphore::new(1);
    let load = || async { gate.acquire().await.map(|_open| Some(AtomicBool::new(false))) };
    for key in ["all", "other"] {
        cached.get_or_load(key, load).await.unwrap();
    }

    let closed = gate.acquire().await.unwrap();
    let caller = arrive(loading.get_or_load("all", load));
    let keys = ["all".to_owned()];
    let reservation = reserved.reserve(&keys);
    write(&database, 1).await;
    drop(closed);
    caller.await.unwrap();
    reservation.store("all", AtomicBool::new(false));

    for cache in [&cached, &loading, &reserved] {
        assert!(cache.get("all").unwrap().load(Ordering::Relaxed));
    }
    assert!(!cached.get("other").unwrap().load(Ordering::Relaxed));
}

#[tokio::test]
async fn callers_share_the_update_of_a_view_that_has_every_write_from_before_they_arrived() {
    let (_directory, database) = sqlite().await;
    let views = Views::<Sorted<Item>>::new(&database, 8);
    views.get("all").await.unwrap();

    write(&database, 1).await;
    let early = Vec::from_iter((0..CALLERS).map(|_| arrive(views.get("all"))));
    write(&database, 2).await;
    let late = arrive(views.get("all"));

    let early = Vec::from_iter(join_all(early).await.into_iter().map(Result::unwrap));
    assert!(early.iter().all(|view| Arc::ptr_eq(view, &early[0])));
    assert!(early[0].records().any(|it| it.value >= 1));
    assert!(late.await.unwrap().records().any(|it| it.value == 2));
}
