//! Two handles on one SQLite file stand for two front ends.

use std::num::NonZeroU32;
use std::sync::Arc;

use casemate_aws_wire::{Timestamp, ids};
use casemate_database::Database;
use serde_json::{Value, json};

use super::History;
use super::search::{Position, Query};
use crate::event_log::EventSettings;

async fn front_end(directory: &tempfile::TempDir) -> Arc<History> {
    let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
    History::open(Database::open(&url).await.unwrap()).await.unwrap()
}

fn event(number: usize, age_seconds: i64, now: Timestamp, padding: &str) -> Vec<u8> {
    let time = Timestamp(now.0 - age_seconds * 1000).iso8601();
    json!({ "eventTime": time, "awsRegion": "r", "n": number, "p": padding })
        .to_string()
        .into()
}

/// The numbers of all matching events, oldest first, and the number of pages.
async fn read(
    history: &History,
    account: &str,
    limit: usize,
    word: &'static str,
) -> (Vec<u64>, u32) {
    let (mut numbers, mut before) = (Vec::new(), None);
    for pages in 1.. {
        let matches = Box::new(move |event: &str| event.contains(word));
        let query = Query { notable_only: false, seconds: 0..=i64::MAX, before, limit, matches };
        let page = history.search(account, "r", query).await.unwrap();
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
        history.add("a", number % 3 == 0, &event(number, age / 5, now, ""));
        history.add("b", true, &event(999, age, now, ""));
    }
    front_ends[1].publish().await.unwrap();
    for limit in [7, 50, 300] {
        assert_eq!(read(&front_ends[0], "a", limit, "").await.0, (0..300).collect::<Vec<_>>());
    }
    assert_eq!(read(&front_ends[0], "a", 300, "").await.1, 1);
}

#[tokio::test]
async fn a_long_search_continues_on_the_next_page() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    for (number, age) in (0..60).zip((0..60).rev()) {
        history.add("a", false, &event(number, age / 2, now, &"x".repeat(200_000)));
        history.add("a", false, &event(number, age / 2, now, "needle"));
    }
    assert_eq!(read(&history, "a", 100, "needle").await, ((0..60).collect(), 2));
}

#[tokio::test]
async fn pruning_takes_what_has_expired_and_the_oldest_of_the_busiest_account() {
    let (directory, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
    let history = front_end(&directory).await;
    history.add("quiet", false, &event(0, 91 * 86_400, now, ""));
    history.add("quiet", false, &event(1, 89 * 86_400, now, ""));
    history.add("busy", true, &event(0, 1000, now, ""));
    for (number, age) in (1..=40).zip((0..40).rev()) {
        history.add("busy", false, &event(number, age, now, &ids::base32("", 60_000)));
    }
    history.publish().await.unwrap();
    let settings = EventSettings { history_mib: NonZeroU32::MIN, ..EventSettings::default() };
    history.prune(&settings, now).await.unwrap();
    assert_eq!(read(&history, "quiet", 50, "").await.0, [1]);
    let (busy, _) = read(&history, "busy", 50, "").await;
    assert!(busy[0] == 0 && (10..20).contains(&busy[1]), "{busy:?}");
    assert_eq!(busy[1..], (busy[1]..=40).collect::<Vec<_>>());
}
