//! Searches the history, newest first, one bounded page at a time.
//!
//! A search merges three sources of each account: the committed events that wait for the relay, the batches of
//! changes, and the batches of all other events.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Error, Region, Result, UnixSeconds};
use casemate_crypto::digest::sha256;
use casemate_database::{HistoryFilter, Record as _};

use super::cursor::{BATCHES_PER_QUERY, Cursor, Reached};
use super::{ChangeBatch, EventHistory, Resource, Term, batches, changes, head, index};
use crate::{Kind, PendingEvent, gzip};

/// How many of the events that wait for the relay a search reads. More accumulate only while no
/// front end can write its log, and those are found once the relay has moved them.
const PENDING_PER_SEARCH: usize = 1000;
/// A search that has decompressed this many bytes of one source finishes the second that it is
/// reading, and returns a position to continue from. In a search for a [`Resource`], only the
/// resource's own events count.
const BYTES_PER_SEARCH: usize = 8 << 20;
/// A search stops in the same way after this time in one source. Skipped batches add no bytes, so
/// only this limit bounds a search that skips most of them.
pub(super) const TIME_PER_SOURCE: Duration = Duration::from_secs(5);
/// The events of these services are listed in every region.
const GLOBAL_SERVICES: [&str; 4] = ["iam", "sts", "signin", "casemate"];

/// An event's place in the history of all front ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    second: UnixSeconds,
    order: u64,
    /// A hash of the event's text. It breaks ties, and gives two copies of an event the same
    /// position.
    hash: i64,
}

impl Position {
    /// The second of the event at this position.
    #[must_use]
    pub const fn second(self) -> UnixSeconds {
        self.second
    }

    /// Parses a pagination token that `Display` has written.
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
    /// The period in which the events happened.
    pub seconds: RangeInclusive<UnixSeconds>,
    /// Restricts the search to events before this position, to continue an earlier page.
    pub before: Option<Position>,
    /// The maximum number of events on the page.
    pub limit: usize,
    /// Index terms that every matching event has. A batch that lacks any of them is skipped.
    pub terms: Vec<Term>,
    /// Restricts the search to one resource's events.
    pub resource: Option<Resource>,
    /// Decides from an event's JSON whether the event matches.
    pub matches: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl Query {
    /// The newest second that can be on the page.
    #[must_use]
    pub fn last(&self) -> UnixSeconds {
        let end = *self.seconds.end();
        self.before.map_or(end, |before| before.second.min(end))
    }
}

/// The result of a search.
pub struct Page {
    /// The matching events as JSON, newest first.
    pub events: Vec<String>,
    /// The position from which the next page continues, or `None` on the last page.
    pub next: Option<Position>,
}

/// Returns the `eventSource` member exactly as it appears in the JSON of the service's events.
#[must_use]
pub fn source_member(service: &str) -> String {
    format!(r#""eventSource":"{service}.amazonaws.com""#)
}

/// Collects the newest matches of several sources, each of which is read newest first.
struct Scan {
    query: Query,
    /// The JSON members for the searched region and for the global services. An event is listed
    /// only if its head has one of them. A search of all regions has none.
    scopes: Vec<String>,
    /// The newest matches: at most a page, and one more that shows that a next page exists.
    found: BTreeMap<Position, String>,
    /// Set if the reading of a source stopped at this second, because it reached a limit. Older
    /// matches may be incomplete, so they are left for the next page.
    complete_since: Option<UnixSeconds>,
    /// The second that the current source has reached, and the bytes decompressed from that source.
    progress: Option<(UnixSeconds, usize)>,
    /// When the reading of the current source began.
    started: Instant,
}

impl Scan {
    fn new(mut query: Query, scopes: Vec<String>) -> Self {
        query.terms.extend(query.resource.as_ref().map(Resource::term));
        let (found, started) = (BTreeMap::new(), Instant::now());
        Self { query, scopes, found, complete_since: None, progress: None, started }
    }

    fn next_source(self) -> Self {
        Self { progress: None, started: Instant::now(), ..self }
    }

    fn is_in_scope(&self, event: &str) -> bool {
        self.scopes.is_empty() || self.scopes.iter().any(|member| head(event).contains(member))
    }

    /// Adds an event to `found` if it matches the query and is among the newest matches.
    fn offer(&mut self, second: UnixSeconds, order: u64, event: &str) {
        let before = self.query.before;
        if !self.query.seconds.contains(&second)
            || before.is_some_and(|before| (second, order) > (before.second, before.order))
            || !self.is_in_scope(event)
            || self.query.resource.as_ref().is_some_and(|it| !it.is_in(event))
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

    /// Moves on to a batch of `second`. Returns `false` if the source need not or may not be read
    /// any further.
    ///
    /// The batches of one second are in no order, so a scan can stop only between two seconds.
    fn advance(&mut self, second: UnixSeconds) -> bool {
        let oldest = self.found.keys().next().filter(|_| self.found.len() > self.query.limit);
        if second < *self.query.seconds.start()
            || oldest.is_some_and(|it| second < it.second)
            || Some(second) < self.complete_since
        {
            return false;
        }

        // A batch that is filed after the page's range is read because it may hold older events.
        // The limits do not apply to it: if the page ended here, the next page would start at the
        // same place.
        if second > self.query.last() {
            return true;
        }

        let (last, bytes) = self.progress.unwrap_or((second, 0));
        let is_spent = bytes >= BYTES_PER_SEARCH || self.started.elapsed() >= TIME_PER_SOURCE;
        if is_spent && last != second {
            self.complete_since = self.complete_since.max(Some(last));
            return false;
        }
        self.progress = Some((second, bytes));
        true
    }

    /// Searches the batches, and returns whether the scan has finished with this source.
    fn read(&mut self, batches: &[(UnixSeconds, Vec<u8>)]) -> std::io::Result<bool> {
        let mut decompressor = gzip::Decompressor::default();
        for (second, compressed) in batches {
            if !self.advance(*second) {
                return Ok(true);
            }
            if !index::may_have(compressed, &self.query.terms) {
                continue;
            }

            let text = decompressor.decompress(compressed)?;
            let whole;
            let lines: Vec<_> = if let Some(resource) = &self.query.resource {
                resource.lines(text).collect()
            } else {
                whole = String::from_utf8_lossy(text);
                whole.lines().collect()
            };

            let read: usize = lines.iter().map(|line| line.len()).sum();
            self.progress = self.progress.map(|(last, bytes)| (last, bytes + read));
            for (order, event) in lines.into_iter().filter_map(batches::event) {
                self.offer(batches::event_second(event).unwrap_or(*second), order, event);
            }
        }
        Ok(false)
    }

    async fn read_in_background(
        mut self,
        batches: Vec<(UnixSeconds, Vec<u8>)>,
    ) -> Result<(Self, bool)> {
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
            second.map(|second| Position {
                second: second - Duration::from_secs(1),
                order: u64::MAX,
                hash: 0,
            })
        };
        Page { events: self.found.into_values().rev().collect(), next }
    }
}

impl EventHistory {
    /// Returns one page of an account's events in `region` and in the global services.
    pub async fn search(&self, account: &AccountId, region: &Region, query: Query) -> Result<Page> {
        // Publishing makes this front end's own events visible at once. Those of other front ends
        // appear within five seconds.
        self.publish_account(account).await.map_err(Error::internal)?;

        let region = format!(r#""awsRegion":"{region}""#);
        let scopes = GLOBAL_SERVICES.map(source_member).into_iter().chain([region]).collect();
        Ok(self.scan_account(account, Scan::new(query, scopes)).await?.page())
    }

    /// Returns one page of these accounts' events in all regions, for the operator. The empty
    /// account stands for the events that only the operator sees.
    pub async fn search_accounts(&self, accounts: &[AccountId], query: Query) -> Result<Page> {
        let mut scan = Scan::new(query, Vec::new());
        for account in accounts {
            scan = self.scan_account(account, scan).await?;
        }
        Ok(scan.page())
    }

    async fn scan_account(&self, account: &AccountId, mut scan: Scan) -> Result<Scan> {
        let notable_only = scan.query.notable_only;

        // Pending events are read first. If the relay moves an event into a batch during the
        // search, it is then found in at least one of the two places.
        for pending in self.database.page::<PendingEvent>(account, "", PENDING_PER_SEARCH).await? {
            let second = batches::event_second(&pending.event);
            if let Some(second) = second.filter(|_| !notable_only || pending.kind != Kind::Read) {
                scan.offer(second, pending.order, &pending.event);
            }
        }

        // The operator has no batches of changes, and has notable events in the place of reads.
        if account.is_empty() {
            let operator = AccountId::new(batches::OPERATOR);
            return self.scan_others(&operator, false, scan.next_source()).await;
        }

        let scan = self.scan_changes(account, scan.next_source()).await?;
        self.scan_others(account, notable_only, scan.next_source()).await
    }

    async fn scan_changes(&self, account: &AccountId, mut scan: Scan) -> Result<Scan> {
        let (mut after, mut done) = (changes::id_prefix(account, scan.query.last()), false);
        while !done {
            let _turn = self.turn(scan.progress.is_some()).await;
            let page =
                self.database.page::<ChangeBatch>(account, &after, BATCHES_PER_QUERY).await?;
            after = page.last().map(ChangeBatch::id).unwrap_or_default();
            let batches = page.iter().map(|batch| (batch.second, batch.gzip.to_vec())).collect();
            (scan, done) = scan.read_in_background(batches).await?;
            done |= page.len() < BATCHES_PER_QUERY;
        }
        Ok(scan)
    }

    /// Reads the batches of reads and notable events.
    async fn scan_others(
        &self,
        account: &AccountId,
        notable_only: bool,
        mut scan: Scan,
    ) -> Result<Scan> {
        let first = *scan.query.seconds.start();
        let filter = HistoryFilter { notable_only, ..index::filter(&scan.query.terms) };
        let span = if notable_only { Duration::ZERO } else { batches::SPAN };
        let end = scan.query.last() + span + Duration::from_secs(1);

        let mut cursor = Cursor::new(&self.database, account, filter, first, end);
        let mut done = false;
        while !done {
            let _turn = self.turn(scan.progress.is_some()).await;
            let (page, reached) = cursor.next().await?;
            let batches = page.into_iter().map(|batch| (batch.second, batch.bytes)).collect();
            (scan, done) = scan.read_in_background(batches).await?;

            done = done
                || match reached {
                    Reached::Batch => false,
                    Reached::Second(second) => !scan.advance(second),
                    Reached::End => true,
                };
        }
        Ok(scan)
    }
}
