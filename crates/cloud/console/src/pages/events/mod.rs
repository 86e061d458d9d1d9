//! The account's event history, as a page and as a CSV file.

mod event;
mod oldest;
mod search;

use std::time::{Duration, Instant};

use askama::Template;
use casemate_aws_wire::{Result, Timestamp, UnixMillis};
use serde::Deserialize;

use self::event::{COLUMNS, Event, SERVICES};
pub(super) use self::oldest::Oldest;
use self::search::{Search, Target};
use super::content::Content;
use crate::context::{CLOUDTRAIL, Context, Pager};
use crate::csv::Table;
use crate::fields;
use crate::format::Time;
use crate::response::Response;

const PAGE_EVENTS: usize = 50;
/// A download makes at most this many searches, which stays within the account's rate limit.
const DOWNLOAD_SEARCHES: usize = 5;
const DOWNLOAD_EVENTS_PER_SEARCH: usize = 10_000;
/// A download starts no further search after this time.
const DOWNLOAD_TIME: Duration = Duration::from_secs(10);

const LINKED_FILTERS: [&str; 2] = ["caller", "principal"];

const KINDS: [(&str, &str); 3] = [
    ("notable", "Changes and errors"),
    ("cryptographic", "Cryptographic calls"),
    ("all", "All calls"),
];

const OUTCOMES: [(&str, &str); 4] = [
    ("any", "Any outcome"),
    ("succeeded", "Succeeded"),
    ("failed", "Failed or denied"),
    ("denied", "Denied"),
];

/// The answer to one search.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Found {
    events: Vec<Event>,
    next_token: Option<String>,
    until: Time,
    /// Unless the search is complete, further events may match in this second and before it.
    continues_at: Option<Time>,
    oldest: Oldest,
    history_days: u16,
}

impl Found {
    async fn read(
        cx: &Context<'_>,
        search: &Search<'_>,
        limit: usize,
        token: Option<&str>,
    ) -> Result<Self> {
        cx.call(CLOUDTRAIL, "LookupEvents", search.input(limit, token)).await
    }

    /// Says which time and which region the answer covers.
    fn coverage(&self, cx: &Context<'_>, search: &Search<'_>) -> String {
        let age = Duration::from_hours(24 * u64::from(self.history_days));
        let expiry = Time(Timestamp(UnixMillis::now() - age));
        let first = search.from.map_or(expiry, |from| from.max(expiry));
        let start = self.continues_at.unwrap_or(first);

        let mut sentences = Vec::new();
        if start <= self.until {
            sentences.push(format!("Searched from {} to {}.", start.exact(), self.until.exact()));
        } else {
            sentences
                .push("Nothing was searched, because the period is outside the history.".into());
        }
        sentences.push(format!("This history covers only {} and the global services.", cx.region));
        if search.has_key_outside(&cx.caller.account) {
            sentences
                .push("The key is another account's, so other accounts' calls are missing.".into());
        }
        if start == expiry {
            sentences.push(format!("The history keeps up to {} days.", self.history_days));
        }
        sentences.extend(self.oldest.gap_after(start, search.has_reads()));
        sentences.join(" ")
    }
}

#[derive(Template)]
#[template(path = "events.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    /// Unset if the search has failed.
    answer: Option<&'a (Search<'a>, Found)>,
    pager: Pager,
}

impl List<'_> {
    /// The value of a field of the form: as the search has understood it, or else as it was typed.
    fn field(&self, name: &str) -> String {
        let time = |it: Option<Time>| it.map(|it| it.field()).unwrap_or_default();
        match (self.answer, name) {
            (Some((search, _)), "key") => search.key.into(),
            (Some((search, _)), "q") => search.words.clone(),
            (Some((search, _)), "from") => time(search.from),
            (Some((search, _)), "until") => time(search.until),
            _ => self.cx.query.text(name).into(),
        }
    }

    /// The filters that only a link can set. The form keeps them.
    fn hidden(&self) -> impl Iterator<Item = (&str, &str)> {
        self.cx.query.pairs().filter(|(name, _)| LINKED_FILTERS.contains(name))
    }

    /// The address of the CSV file, if the search can be downloaded.
    fn download(&self) -> Option<String> {
        let (search, _) = self.answer?;
        let filters = fields::encode(self.cx.query.pairs().filter(|(name, _)| *name != "after"));
        let is_resolved = !matches!(search.target, Target::Unresolved(_));
        is_resolved.then(|| format!("{}/events/csv?{filters}", self.cx.base))
    }

    /// The address of the same search among all kinds of calls.
    fn all_calls(&self) -> String {
        self.cx.url(&["kind", "after"], &[("kind", "all")])
    }

    /// The address of the same search without the filter `name`.
    fn without(&self, name: &str) -> String {
        self.cx.url(&[name, "after"], &[])
    }
}

async fn answer_search<'a>(cx: &Context<'a>) -> Result<(Search<'a>, Found)> {
    let search = Search::read(cx).await?;
    let found = Found::read(cx, &search, PAGE_EVENTS, cx.marker()).await?;
    Ok((search, found))
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let result = answer_search(cx).await;

    let answer = result.as_ref().ok();
    let pager = cx.pager(answer.and_then(|(_, found)| found.next_token.as_deref()));
    let page = Content::new("Event history", &List { cx, answer, pager })?;
    Ok(page.rejecting(result.err()))
}

/// Returns the matching events as a CSV file, whose last row says what the file covers. If
/// there are too many events, that row and the file's name say so.
pub(super) async fn download(cx: &Context<'_>) -> Result<Response> {
    let search = &Search::read(cx).await?;
    if let Target::Unresolved(failure) = &search.target {
        return Err(failure.clone());
    }

    let started = Instant::now();
    let mut table = Table::new(COLUMNS);
    let mut found = Found::read(cx, search, DOWNLOAD_EVENTS_PER_SEARCH, None).await?;
    let until = found.until;
    for searches in 1.. {
        for event in std::mem::take(&mut found.events) {
            event.add_to(&mut table);
        }

        let may_continue = searches < DOWNLOAD_SEARCHES && started.elapsed() < DOWNLOAD_TIME;
        let Some(token) = found.next_token.take().filter(|_| may_continue) else { break };
        found = Found::read(cx, search, DOWNLOAD_EVENTS_PER_SEARCH, Some(&token)).await?;
    }

    let found = Found { until, ..found };
    let mut note = found.coverage(cx, search);
    let mut name = "events.csv";
    if let Some(time) = found.continues_at {
        note = format!("Incomplete. {note} For the rest, download until {}.", time.exact());
        name = "events-incomplete.csv";
    }

    table.push(std::array::from_fn(|column| if column == 0 { note.as_str() } else { "" }));
    Ok(table.download(name))
}
