//! The stored form of the event history.
//!
//! A batch holds one account's events of one kind from one second. It is a gzip file of lines of
//! the form `ORDER EVENT`, where `ORDER` sorts the events within their second. To save rows, a
//! batch of reads can span several seconds, and is then filed under the last of them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixSeconds};
use casemate_crypto::digest;
use casemate_database::HistoryBatch;
use serde::Deserialize;

use super::{ChangeBatch, after_first, index};
use crate::Kind;

/// The size limit of a batch, before compression. A batch can exceed it by one event.
const BATCH_BYTES: usize = 256 << 10;
/// How much older an event can be than the second under which its batch is filed. Searches rely on
/// this bound to find the events of batches that are already stored.
pub(super) const SPAN: Duration = Duration::from_secs(6);
/// The name under which the events without an account are stored. Only the operator sees them.
pub(super) const OPERATOR: &str = "operator";

/// Compressed batches. Changes are stored as records, and all other events in the history's table.
#[derive(Default)]
pub(crate) struct Packed {
    pub(crate) changes: Vec<ChangeBatch>,
    pub(crate) others: Vec<HistoryBatch>,
}

/// Appends an event to `lines`, in the form that [`pack`] takes.
///
/// An event without an account is filed under [`OPERATOR`], one kind lower. The operator's commands
/// are then no records, so a command that changes nothing leaves nothing to back up. And the failed
/// calls that anybody can send do not evict those commands.
pub(crate) fn add_line(lines: &mut Vec<u8>, account: &str, kind: Kind, order: u64, event: &[u8]) {
    let (account, kind) = match (account, kind) {
        ("", Kind::Read | Kind::Notable) => (OPERATOR, 'r'),
        ("", Kind::Change) => (OPERATOR, 'n'),
        (_, Kind::Read) => (account, 'r'),
        (_, Kind::Notable) => (account, 'n'),
        (_, Kind::Change) => (account, 'c'),
    };
    if write!(lines, "{account} {kind} {order:x} ").is_ok() {
        lines.extend_from_slice(event);
        lines.push(b'\n');
    }
}

fn event_time(event: &str) -> Option<&str> {
    Some(after_first(event, r#""eventTime":""#)?.split_once('"')?.0)
}

pub(super) fn event_second(event: &str) -> Option<UnixSeconds> {
    event_time(event).and_then(Timestamp::parse).map(Timestamp::seconds)
}

/// Groups lines of the form `ACCOUNT KIND ORDER EVENT` into compressed batches. The batches' ids
/// are derived from `seed`, so packing the same lines with the same seed gives the same ids.
pub(crate) fn pack(lines: &[u8], seed: &str) -> io::Result<Packed> {
    pack_spanning(lines, seed, Duration::ZERO)
}

/// Like [`pack`], but reads that are up to `span` apart share a batch.
pub(super) fn pack_spanning(lines: &[u8], seed: &str, span: Duration) -> io::Result<Packed> {
    // Strict UTF-8 validation is many times faster than the lossy conversion, so it is tried first.
    let lines = str::from_utf8(lines).map_or_else(|_| String::from_utf8_lossy(lines), Into::into);

    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for line in lines.split_inclusive('\n') {
        let mut fields = line.splitn(3, ' ');
        let [Some(account), Some(kind), Some(rest)] = [(); 3].map(|()| fields.next()) else {
            continue;
        };
        let time = event_time(rest).unwrap_or_default();
        groups.entry((account, kind, time)).or_default().push(rest);
    }

    let second_of = |time| Timestamp::parse(time).unwrap_or_else(Timestamp::now).seconds();
    let groups = groups
        .into_iter()
        .map(|((account, kind, time), events)| ((account, kind), second_of(time), events));

    let (mut groups, mut packed, mut text) = (groups.peekable(), Packed::default(), String::new());
    while let Some(((account, kind), mut second, mut events)) = groups.next() {
        let (last, mut bytes) = (second + span, events.iter().map(|it| it.len()).sum::<usize>());
        // Reads of later seconds join the batch only while it is small. A search cannot stop within
        // a second, so a busy account's seconds must stay in separate batches.
        while kind == "r"
            && bytes < BATCH_BYTES / 4
            && let Some((_, next, more)) = groups.next_if(|(stream, next, _)| {
                *stream == (account, kind) && second < *next && *next <= last
            })
        {
            (second, bytes) = (next, bytes + more.iter().map(|it| it.len()).sum::<usize>());
            events.extend(more);
        }

        for (count, event) in (1..).zip(&events) {
            text.push_str(event);
            if text.len() < BATCH_BYTES && count < events.len() {
                continue;
            }

            let number = packed.changes.len() + packed.others.len();
            let [a, b, c, d, e, f, g, h, ..] =
                digest::sha256(&[seed.as_bytes(), &number.to_le_bytes()]);
            let batch = HistoryBatch {
                account: AccountId::new(account),
                notable: kind != "r",
                second,
                id: i64::from_le_bytes([a, b, c, d, e, f, g, h]),
                bytes: index::compress(text.as_bytes())?,
            };
            if kind == "c" {
                packed.changes.push(batch.into());
            } else {
                packed.others.push(batch);
            }
            text.clear();
        }
    }

    Ok(packed)
}

/// Splits a decompressed batch into its events, each with its order.
pub(super) fn events(text: &str) -> impl Iterator<Item = (u64, &str)> {
    text.lines().filter_map(event)
}

/// Splits one line of a batch into the event's order and the event.
pub(super) fn event(line: &str) -> Option<(u64, &str)> {
    let (order, event) = line.split_once(' ')?;
    Some((u64::from_str_radix(order, 16).ok()?, event))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Logged<'a> {
    #[serde(default)]
    event_source: &'a str,
    #[serde(default, borrow)]
    event_name: Cow<'a, str>,
    read_only: bool,
    error_code: Option<serde::de::IgnoredAny>,
    recipient_account_id: &'a str,
}

/// Turns lines of the event log into the input of [`pack`]. Successful reads are included only if
/// `all` is set. An incomplete line, which a crash can leave, is skipped.
///
/// Returns the lines of the accounts, and those of the operator.
pub(super) fn label(log: &[u8], first_order: u64, all: bool) -> (Vec<u8>, Vec<u8>) {
    let (mut accounts, mut operator) = (Vec::new(), Vec::new());
    for (order, event) in (first_order..).zip(String::from_utf8_lossy(log).lines()) {
        let Ok(logged) = serde_json::from_str::<Logged<'_>>(event) else { continue };
        let kind = Kind::of(
            logged.event_source,
            &logged.event_name,
            logged.read_only,
            logged.error_code.is_some(),
        );
        if all || kind != Kind::Read {
            let account = logged.recipient_account_id;
            let lines = if account.is_empty() { &mut operator } else { &mut accounts };
            add_line(lines, account, kind, order, event.as_bytes());
        }
    }
    (accounts, operator)
}
