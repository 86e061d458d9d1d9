//! Reads an account's history, newest first, one bounded page at a time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use casemate_aws_wire::{Error, Result, Timestamp};
use casemate_crypto::digest::sha256;
use casemate_database::Record as _;

use super::{ChangeBatch, History, batches, changes};
use crate::{Kind, PendingEvent, gzip};

/// More events wait only while no front end can write its log. They are found once one can.
const PENDING_PER_SEARCH: usize = 1000;
const BATCHES_PER_QUERY: usize = 100;
/// A search that has read this much finishes its second, and returns a position to continue from.
const BYTES_PER_SEARCH: usize = 8 << 20;
/// The events of these services are listed in every region.
const GLOBAL_SERVICES: [&str; 4] = ["iam", "sts", "signin", "casemate"];

/// An event's place in the history of all front ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    second: i64,
    order: u64,
    /// Of the event's text, so that two copies of an event have one position.
    hash: i64,
}

impl Position {
    /// Reads what `Display` wrote.
    #[must_use]
    pub fn parse(token: &str) -> Option<Self> {
        let [second, order, hash] = token.split('_').collect::<Vec<_>>()[..] else { return None };
        let (second, order) = (second.parse().ok()?, order.parse().ok()?);
        Some(Self { second, order, hash: hash.parse().ok()? })
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}_{}_{}", self.second, self.order, self.hash)
    }
}

/// What to search for.
pub struct Query {
    /// Leaves out successful reads.
    pub notable_only: bool,
    /// Unix seconds.
    pub seconds: RangeInclusive<i64>,
    /// Only events before this one.
    pub before: Option<Position>,
    /// The most events on the page.
    pub limit: usize,
    /// Tests an event's text.
    pub matches: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

/// The result of a search.
pub struct Page {
    /// Newest first.
    pub events: Vec<String>,
    /// Where the search continues.
    pub next: Option<Position>,
}

/// The members before `requestParameters`, which hold no text that a caller has structured.
/// Quotes inside JSON strings are escaped, so a member with its quotes is matched by structure.
#[must_use]
pub fn head(event: &str) -> &str {
    event.split_once(r#""requestParameters":"#).map_or(event, |(head, _)| head)
}

/// The `eventSource` member of a service, as an event spells it.
#[must_use]
pub fn source_member(service: &str) -> String {
    format!(r#""eventSource":"{service}.amazonaws.com""#)
}

/// Collects the newest matches of several sources, each of which is read newest first.
struct Scan {
    query: Query,
    /// An event is listed if its head has one of these members.
    scopes: Vec<String>,
    /// The newest matches: at most a page, and one more that shows that a next page exists.
    found: BTreeMap<Position, String>,
    /// Some source was read only back to this second, because it had too many bytes.
    complete_since: Option<i64>,
    /// The last second and the bytes that were read of the present source.
    progress: Option<(i64, usize)>,
}

impl Scan {
    fn offer(&mut self, second: i64, order: u64, event: &str) {
        let before = self.query.before;
        if before.is_some_and(|before| (second, order) > (before.second, before.order))
            || !self.scopes.iter().any(|member| head(event).contains(member))
            || !(self.query.matches)(event)
        {
            return;
        }
        let [a, b, c, d, e, f, g, h, ..] = sha256(&[event.as_bytes()]);
        let position =
            Position { second, order, hash: i64::from_le_bytes([a, b, c, d, e, f, g, h]) };
        if before.is_none_or(|before| position < before) {
            self.found.insert(position, event.into());
            if self.found.len() > self.query.limit + 1 {
                self.found.pop_first();
            }
        }
    }

    /// Returns whether the source has no more to give. Events are ordered across the batches of a
    /// second, so a scan can stop only between two seconds.
    fn read(&mut self, batches: &[(i64, Vec<u8>)]) -> std::io::Result<bool> {
        for (second, compressed) in batches {
            let oldest = self.found.keys().next().filter(|_| self.found.len() > self.query.limit);
            if second < self.query.seconds.start() || oldest.is_some_and(|it| *second < it.second) {
                return Ok(true);
            }
            let (last, bytes) = self.progress.unwrap_or((*second, 0));
            if bytes >= BYTES_PER_SEARCH && last != *second {
                self.complete_since = self.complete_since.max(Some(last));
                return Ok(true);
            }
            let text = gzip::decompress(compressed)?;
            self.progress = Some((*second, bytes + text.len()));
            for (order, event) in batches::events(&String::from_utf8_lossy(&text)) {
                self.offer(*second, order, event);
            }
        }
        Ok(batches.len() < BATCHES_PER_QUERY)
    }

    async fn read_in_background(mut self, batches: Vec<(i64, Vec<u8>)>) -> Result<(Self, bool)> {
        let read = move || self.read(&batches).map(|done| (self, done));
        tokio::task::spawn_blocking(read).await.map_err(Error::internal)?.map_err(Error::internal)
    }

    fn page(mut self) -> Page {
        self.found.retain(|position, _| Some(position.second) >= self.complete_since);
        let next = if self.found.len() > self.query.limit {
            self.found.pop_first();
            self.found.keys().next().copied()
        } else {
            let second = self.complete_since;
            second.map(|second| Position { second: second - 1, order: u64::MAX, hash: 0 })
        };
        Page { events: self.found.into_values().rev().collect(), next }
    }
}

impl History {
    /// One page of an account's events in `region`.
    pub async fn search(&self, account: &str, region: &str, query: Query) -> Result<Page> {
        // This front end's own reads are found at once, and the others' after about a second.
        self.publish().await.map_err(Error::internal)?;
        let (first, last, notable_only) =
            (*query.seconds.start(), *query.seconds.end(), query.notable_only);
        let last = query.before.map_or(last, |before| before.second.min(last));
        let region = format!(r#""awsRegion":"{region}""#);
        let scopes = GLOBAL_SERVICES.map(source_member).into_iter().chain([region]).collect();
        let mut scan =
            Scan { query, scopes, found: BTreeMap::new(), complete_since: None, progress: None };

        // First, so that an event that the relay moves meanwhile is not missed.
        for pending in self.database.page::<PendingEvent>(account, "", PENDING_PER_SEARCH).await? {
            let time = batches::event_time(&pending.event).and_then(Timestamp::parse);
            let second = time.map(Timestamp::seconds).filter(|it| (first..=last).contains(it));
            if let Some(second) = second.filter(|_| !notable_only || pending.kind != Kind::Read) {
                scan.offer(second, pending.order, &pending.event);
            }
        }

        let (mut after, mut done) = (changes::id_prefix(account, last), false);
        while !done {
            let page =
                self.database.page::<ChangeBatch>(account, &after, BATCHES_PER_QUERY).await?;
            after = page.last().map(ChangeBatch::id).unwrap_or_default();
            let batches = page.iter().map(|batch| (batch.second, batch.gzip.to_vec())).collect();
            (scan, done) = scan.read_in_background(batches).await?;
        }

        let mut before = (last.saturating_add(1), i64::MIN);
        (scan.progress, done) = (None, false);
        while !done {
            let read =
                self.database.history(account, notable_only, first, before, BATCHES_PER_QUERY);
            let page = read.await?;
            before = page.last().map_or(before, |batch| (batch.second, batch.id));
            let batches = page.into_iter().map(|batch| (batch.second, batch.bytes)).collect();
            (scan, done) = scan.read_in_background(batches).await?;
        }
        Ok(scan.page())
    }
}
