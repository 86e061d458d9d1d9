//! Reads an account's history, newest first, one bounded page at a time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use casemate_aws_wire::{Error, Result};
use casemate_database::HistoryBatch;

use super::{History, batches};
use crate::event_log::gzip;

const BATCHES_PER_QUERY: usize = 100;
/// A search that has read this much finishes its second, and returns a position to continue from.
const BYTES_PER_SEARCH: usize = 8 << 20;
/// The events of these services are listed in every region.
const GLOBAL_SERVICES: [&str; 4] = ["iam", "sts", "signin", "casemate"];

/// An event's place in the history of all front ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    second: i64,
    order: u64,
    batch: i64,
}

impl Position {
    pub(super) fn parse(token: &str) -> Option<Self> {
        let [second, order, batch] = token.split('_').collect::<Vec<_>>()[..] else { return None };
        let (second, order) = (second.parse().ok()?, order.parse().ok()?);
        Some(Self { second, order, batch: batch.parse().ok()? })
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}_{}_{}", self.second, self.order, self.batch)
    }
}

pub(super) struct Query {
    pub(super) notable_only: bool,
    /// Unix seconds.
    pub(super) seconds: RangeInclusive<i64>,
    /// Only events before this one.
    pub(super) before: Option<Position>,
    pub(super) limit: usize,
    pub(super) matches: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

pub(super) struct Page {
    pub(super) events: Vec<String>,
    pub(super) next: Option<Position>,
}

/// The members before `requestParameters`, which hold no text that a caller has structured.
/// Quotes inside JSON strings are escaped, so a member with its quotes is matched by structure.
pub(super) fn head(event: &str) -> &str {
    event.split_once(r#""requestParameters":"#).map_or(event, |(head, _)| head)
}

pub(super) fn source_member(service: &str) -> String {
    format!(r#""eventSource":"{service}.amazonaws.com""#)
}

struct Scan {
    query: Query,
    /// An event is listed if its head has one of these members.
    scopes: Vec<String>,
    /// The newest matches: at most a page, and one more that shows that a next page exists.
    found: BTreeMap<Position, String>,
    bytes: usize,
    second: Option<i64>,
}

impl Scan {
    /// Returns whether the page is complete. Events are ordered across the batches of a second, so
    /// a scan can stop only between two seconds.
    fn read(&mut self, batches: &[HistoryBatch]) -> std::io::Result<bool> {
        for batch in batches {
            let enough = self.found.len() > self.query.limit || self.bytes >= BYTES_PER_SEARCH;
            if enough && self.second != Some(batch.second) {
                return Ok(true);
            }
            let text = gzip::decompress(&batch.bytes)?;
            (self.second, self.bytes) = (Some(batch.second), self.bytes + text.len());
            for (order, event) in batches::events(&String::from_utf8_lossy(&text)) {
                let position = Position { second: batch.second, order, batch: batch.id };
                if self.query.before.is_none_or(|before| position < before)
                    && self.scopes.iter().any(|member| head(event).contains(member))
                    && (self.query.matches)(event)
                {
                    self.found.insert(position, event.into());
                    if self.found.len() > self.query.limit + 1 {
                        self.found.pop_first();
                    }
                }
            }
        }
        Ok(false)
    }

    fn page(mut self, stopped: bool) -> Page {
        let next = if self.found.len() > self.query.limit {
            self.found.pop_first();
            self.found.keys().next().copied()
        } else {
            let second = self.second.filter(|_| stopped);
            second.map(|second| Position { second: second - 1, order: u64::MAX, batch: 0 })
        };
        Page { events: self.found.into_values().rev().collect(), next }
    }
}

impl History {
    pub(super) async fn search(&self, account: &str, region: &str, query: Query) -> Result<Page> {
        // This front end's own events are found at once, and the others' after about a second.
        self.publish().await.map_err(Error::internal)?;
        let (first, last, notable_only) =
            (*query.seconds.start(), *query.seconds.end(), query.notable_only);
        let last = query.before.map_or(last, |before| before.second.min(last));
        let region = format!(r#""awsRegion":"{region}""#);
        let scopes = GLOBAL_SERVICES.map(source_member).into_iter().chain([region]).collect();
        let mut scan = Scan { query, scopes, found: BTreeMap::new(), bytes: 0, second: None };
        let mut before = (last.saturating_add(1), i64::MIN);
        loop {
            let read =
                self.database.history(account, notable_only, first, before, BATCHES_PER_QUERY);
            let batches = read.await?;
            let more = batches.last().filter(|_| batches.len() == BATCHES_PER_QUERY);
            let more = more.map(|batch| (batch.second, batch.id));
            let read =
                tokio::task::spawn_blocking(move || scan.read(&batches).map(|it| (scan, it)));
            let stopped;
            (scan, stopped) = read.await.map_err(Error::internal)?.map_err(Error::internal)?;
            match more {
                Some(key) if !stopped => before = key,
                _ => return Ok(scan.page(stopped)),
            }
        }
    }
}
