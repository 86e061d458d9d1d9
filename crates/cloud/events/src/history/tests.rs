//! Tests of the event history. Two handles on one SQLite file simulate two front ends.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Region, Timestamp, UnixMillis, UnixSeconds, ids};
use casemate_database::Database;
use serde_json::{Value, json};

use super::recent::BYTES_PER_PASS;
use super::search::{Position, Query};
use super::{EventHistory, Oldest, Resource};
use crate::{EventLog, EventSettings, Kind, PendingEvent, Relay, Writer};

async fn front_end(directory: &tempfile::TempDir) -> Arc<EventHistory> {
    let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
    EventHistory::open(Database::open(&url).await.unwrap()).await.unwrap()
}

fn event(number: usize, age_seconds: i64, now: Timestamp, padding: &str) -> Vec<u8> {
    let time = Timestamp(UnixMillis(now.0.0 - age_seconds * 1000)).iso8601();
    json!({ "eventTime": time, "awsRegion": "r", "n": number, "p": padding })
        .to_string()
        .into()
}

/// Reads all pages of a search for `word`. Returns the numbers of the matching events, oldest
/// first, and the number of pages.
async fn read(
    history: &EventHistory,
    account: &AccountId,
    limit: usize,
    word: &'static str,
) -> (Vec<u64>, u32) {
    read_between(history, account, limit, word, 0..=i64::MAX).await
}

async fn read_between(
    history: &EventHistory,
    account: &AccountId,
    limit: usize,
    word: &'static str,
    seconds: RangeInclusive<i64>,
) -> (Vec<u64>, u32) {
    let (mut numbers, mut before) = (Vec::new(), None);
    for pages in 1.. {
        let matches = Box::new(move |event: &str| event.contains(word));
        let (seconds, terms) = (seconds.clone(), Vec::new());
        let seconds = UnixSeconds(*seconds.start())..=UnixSeconds(*seconds.end());
        let query =
            Query { notable_only: false, seconds, before, limit, terms, resource: None, matches };
        let page = history.search(account, &Region::new("r"), query).await.unwrap();
        assert!(page.events.len() <= limit);

        let parsed = page.events.iter().map(|it| serde_json::from_str::<Value>(it).unwrap());
        numbers.extend(parsed.map(|event| event["n"].as_u64().unwrap()));
        let Some(next) = page.next else {
            numbers.reverse();
            return (numbers, pages);
        };
        before = Some(Position::parse(&next.to_string()).unwrap());
    }
    unreachable!()
}

#[tokio::test]
async fn pages_yield_the_events_of_all_front_ends_once_and_in_order() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let front_ends = [front_end(&directory).await, front_end(&directory).await];
    for (number, age) in (0..300).zip((0..300).rev()) {
        let history = &front_ends[number % 2];
        history.add(
            &AccountId::new("a"),
            [Kind::Read, Kind::Notable, Kind::Change][number % 3],
            &event(number, age / 5, now, ""),
        );
        history.add(&AccountId::new("b"), Kind::Change, &event(999, age, now, ""));
    }
    front_ends[1].publish().await.unwrap();

    for limit in [7, 50, 300] {
        assert_eq!(
            read(&front_ends[0], &AccountId::new("a"), limit, "").await.0,
            (0..300).collect::<Vec<_>>()
        );
    }
    assert_eq!(read(&front_ends[0], &AccountId::new("a"), 300, "").await.1, 1);
}

#[tokio::test]
async fn the_operator_pages_through_several_accounts_and_leaves_no_record() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    let accounts = ["a", ""].map(AccountId::new);
    for (number, age) in (0..60).zip((0..60).rev()) {
        let kind = [Kind::Read, Kind::Notable, Kind::Change][number % 3];
        history.add(&accounts[number % 2], kind, &event(number, age / 4, now, ""));
        history.add(&AccountId::new("b"), Kind::Notable, &event(999, age, now, ""));
    }
    history.publish().await.unwrap();

    let (mut numbers, mut before) = (Vec::new(), None);
    loop {
        let (seconds, terms) = (UnixSeconds::EPOCH..=UnixSeconds::MAX, Vec::new());
        let (limit, matches) = (7, Box::new(|_: &str| true));
        let query =
            Query { notable_only: false, seconds, before, limit, terms, resource: None, matches };
        let page = history.search_accounts(&accounts, query).await.unwrap();

        let parsed = page.events.iter().map(|it| serde_json::from_str::<Value>(it).unwrap());
        numbers.extend(parsed.map(|event| event["n"].as_u64().unwrap()));
        before = page.next;
        if before.is_none() {
            break;
        }
    }

    assert_eq!(numbers, Vec::from_iter((0..60).rev()));
    let records = history.database.all::<super::ChangeBatch>().await.unwrap();
    assert_eq!(records.len(), history.database.count::<super::ChangeBatch>("a").await.unwrap());
}

#[tokio::test]
async fn reads_that_share_a_batch_are_found_by_their_own_time() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    for (number, age) in (0..42).zip((0..42).rev()) {
        let kind = [Kind::Read, Kind::Change][number % 2];
        history.add(&AccountId::new("a"), kind, &event(number, age / 2, now, ""));
    }
    history.pending().seconds = 5;
    history.publish().await.unwrap();

    let all = casemate_database::HistoryFilter::default();
    let batches = history
        .database
        .history(&AccountId::new("a"), &all, UnixSeconds::EPOCH, (UnixSeconds::MAX, 0), 99)
        .await
        .unwrap();
    assert_eq!(batches.len(), 3);

    let start = now.seconds().0 - 20;
    for (first, last) in (0..21).flat_map(|it| [(it, it), (0, it), (it, 20)]) {
        let (found, _) =
            read_between(&history, &AccountId::new("a"), 5, "", start + first..=start + last).await;
        assert_eq!(found, Vec::from_iter((2 * first..2 * last + 2).map(i64::unsigned_abs)));
    }
}

#[tokio::test]
async fn a_long_search_continues_on_the_next_page() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    for (number, age) in (0..60).zip((0..60).rev()) {
        history.add(
            &AccountId::new("a"),
            Kind::Read,
            &event(number, age / 2, now, &"x".repeat(200_000)),
        );
        history.add(&AccountId::new("a"), Kind::Read, &event(number, age / 2, now, "needle"));
    }

    assert_eq!(read(&history, &AccountId::new("a"), 100, "needle").await, ((0..60).collect(), 2));
}

/// Adds a read of `key` with about `bytes` bytes to the account `a`.
fn add_call(history: &EventHistory, key: &str, second: UnixSeconds, bytes: usize) {
    let time = Timestamp(second.to_millis()).iso8601();
    let padding = "x".repeat(bytes);
    let head = format!(r#""eventTime":"{time}","awsRegion":"r","p":"{padding}""#);
    let event = format!(r#"{{{head},"resources":[{{"ARN":"a:key/{key}"}}]}}"#);
    history.add(&AccountId::new("a"), Kind::Read, event.as_bytes());
}

#[tokio::test]
async fn only_a_resources_own_events_limit_how_far_back_they_are_read() {
    const BUSY_BYTES: usize = BYTES_PER_PASS / 40;
    let directory = tempfile::tempdir().unwrap();
    let history = front_end(&directory).await;
    let account = AccountId::new("a");

    // Each call to the quiet key shares its batch with a large call to the busy key.
    for second in (1001..=1045).map(UnixSeconds) {
        add_call(&history, "quiet", second, 0);
        add_call(&history, "busy", second, BUSY_BYTES);
    }

    let count = async |name| {
        let add = |count: &mut u32, _, _: &str| *count += 1;
        history.visit_recent(&account, Resource::new(name), UnixSeconds(1000), 0, add).await
    };
    assert_eq!(count(":key/quiet").await.unwrap(), (45, UnixSeconds(1000)));
    assert_eq!(count(":key/busy").await.unwrap(), (40, UnixSeconds(1006)));

    let query = Query {
        notable_only: false,
        seconds: UnixSeconds::EPOCH..=UnixSeconds::MAX,
        before: None,
        limit: 50,
        terms: Vec::new(),
        resource: Some(Resource::new(":key/quiet")),
        matches: Box::new(|_| true),
    };
    let page = history.search(&account, &Region::new("r"), query).await.unwrap();
    assert_eq!((page.events.len(), page.next), (45, None));

    let oldest = Oldest { read: Some(UnixSeconds(1001)), notable: None };
    assert_eq!(history.oldest(&account).await.unwrap(), oldest);
}

#[tokio::test]
async fn a_search_stores_no_batch_of_another_account() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    for account in 0..300 {
        history.add(&AccountId::new(&account.to_string()), Kind::Read, &event(account, 0, now, ""));
    }
    assert_eq!(read(&history, &AccountId::new("7"), 50, "").await.0, [7]);
    assert_eq!(history.database.history_streams().await.unwrap().len(), 1);
    history.publish().await.unwrap();
    assert_eq!(history.database.history_streams().await.unwrap().len(), 300);
}

#[tokio::test]
async fn pruning_takes_what_has_expired_and_the_oldest_of_the_busiest_account() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    history.add(&AccountId::new("quiet"), Kind::Read, &event(0, 91 * 86_400, now, ""));
    history.add(&AccountId::new("quiet"), Kind::Read, &event(1, 89 * 86_400, now, ""));
    history.add(&AccountId::new("busy"), Kind::Notable, &event(0, 1000, now, ""));
    for (number, age) in (1..=40).zip((0..40).rev()) {
        history.add(
            &AccountId::new("busy"),
            Kind::Read,
            &event(number, age, now, &ids::base32("", 60_000)),
        );
    }
    history.publish().await.unwrap();

    let settings = EventSettings { history_mib: NonZeroU32::MIN, ..EventSettings::default() };
    history.prune(&settings, now).await.unwrap();

    assert_eq!(read(&history, &AccountId::new("quiet"), 50, "").await.0, [1]);
    let (busy, _) = read(&history, &AccountId::new("busy"), 50, "").await;
    assert!(busy[0] == 0 && (10..20).contains(&busy[1]), "{busy:?}");
    assert_eq!(busy[1..], (busy[1]..=40).collect::<Vec<_>>());
}

#[tokio::test]
async fn only_age_and_other_changes_evict_a_change() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    history.add(&AccountId::new("denied"), Kind::Change, &event(0, 91 * 86_400, now, "change"));
    history.add(&AccountId::new("denied"), Kind::Change, &event(1, 89 * 86_400, now, "change"));
    for (number, age) in (2..=40).zip((0..39).rev()) {
        let noise = || event(number, age, now, &ids::hex("", 80_000));
        history.add(&AccountId::new("denied"), Kind::Notable, &noise());
        history.add(&AccountId::new("busy"), Kind::Change, &noise());
    }
    history.publish().await.unwrap();

    let settings = EventSettings { history_mib: NonZeroU32::MIN, ..EventSettings::default() };
    history.prune(&settings, now).await.unwrap();

    assert_eq!(read(&history, &AccountId::new("denied"), 50, "change").await.0, [1]);
    let (busy, _) = read(&history, &AccountId::new("busy"), 50, "").await;
    assert!((15..35).contains(&busy[0]), "{busy:?}");
    assert_eq!(busy, (busy[0]..=40).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_committed_event_is_found_once_before_and_after_the_relay() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    let pending = |number: usize| {
        let kind = [Kind::Change, Kind::Notable][number % 2];
        PendingEvent::new(
            &AccountId::new("a"),
            kind,
            String::from_utf8(event(number, 0, now, "")).unwrap(),
        )
    };
    let (events, all) = (Vec::from_iter((0..250).map(pending)), Vec::from_iter(0..250));
    let log = EventLog::open(&directory.path().join("events")).unwrap();
    let relay = Relay::new(history.database.clone(), log, "one".into());

    // The second round simulates a crash after which the relay finds the same events again.
    for _ in 0..2 {
        PendingEvent::commit(history.database.begin().await.unwrap(), &events).await.unwrap();
        assert_eq!(read(&history, &AccountId::new("a"), 70, "").await.0, all);
        relay.drain().await.unwrap();
        assert_eq!(history.database.count::<PendingEvent>("a").await.unwrap(), 0);
        assert_eq!(read(&history, &AccountId::new("a"), 70, "").await.0, all);
    }
}

#[tokio::test]
async fn a_run_that_did_not_finish_is_reported_once() {
    let directory = tempfile::tempdir().unwrap();
    let database = &front_end(&directory).await.database;
    let run = |name: &str, started| Writer { name: name.into(), started };
    assert!(run("a", UnixMillis(1)).renew(database).await.unwrap().is_empty());
    assert!(run("b", UnixMillis(1)).renew(database).await.unwrap().is_empty());
    database.release_lease("event-writer/b", "b").await.unwrap();

    let ended = run("a", UnixMillis(2)).renew(database).await.unwrap();
    assert!(ended == [run("a", UnixMillis(1)), run("b", UnixMillis(1))]);

    for writer in ended.iter().chain(&ended) {
        let gap = PendingEvent::new(&AccountId::new(""), Kind::Notable, "{}".into());
        writer.remove(database, &[gap]).await.unwrap();
    }
    assert_eq!(database.count::<PendingEvent>("").await.unwrap(), 2);
    assert!(run("a", UnixMillis(2)).renew(database).await.unwrap().is_empty());
}
