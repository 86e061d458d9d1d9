//! The stored form of the history: gzip of `ORDER EVENT` lines, per account, kind and second.
//!
//! A batch of reads can span several seconds, and is then filed under the last.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixSeconds};
use casemate_crypto::digest;
use casemate_database::HistoryBatch;
use serde::Deserialize;

use super::{ChangeBatch, index};
use crate::Kind;

/// Before compression. A batch can exceed it by one event.
const BATCH_BYTES: usize = 256 << 10;
/// How much older than its batch an event can be. Stored batches rely on this bound.
pub(super) const SPAN: Duration = Duration::from_secs(6);

#[derive(Default)]
pub(crate) struct Packed {
    pub(crate) changes: Vec<ChangeBatch>,
    pub(crate) others: Vec<HistoryBatch>,
}

/// Adds a line to the input of [`pack`]. An event of no account is not part of the history.
pub(crate) fn add_line(lines: &mut Vec<u8>, account: &str, kind: Kind, order: u64, event: &[u8]) {
    let kind = match kind {
        Kind::Read => 'r',
        Kind::Notable => 'n',
        Kind::Change => 'c',
    };
    if !account.is_empty() && write!(lines, "{account} {kind} {order:x} ").is_ok() {
        lines.extend_from_slice(event);
        lines.push(b'\n');
    }
}

fn event_time(event: &str) -> Option<&str> {
    Some(event.split_once(r#""eventTime":""#)?.1.split_once('"')?.0)
}

pub(super) fn event_second(event: &str) -> Option<UnixSeconds> {
    event_time(event).and_then(Timestamp::parse).map(Timestamp::seconds)
}

/// Compresses lines of the form `ACCOUNT KIND ORDER EVENT`. The ids derive from `seed`.
pub(crate) fn pack(lines: &[u8], seed: &str) -> io::Result<Packed> {
    pack_spanning(lines, seed, Duration::ZERO)
}

/// Like [`pack`], but reads that are up to `span` apart share a batch.
pub(super) fn pack_spanning(lines: &[u8], seed: &str, span: Duration) -> io::Result<Packed> {
    // The strict check is many times faster.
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
        // A search reads all batches of a second, so a busy account's seconds stay apart.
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

/// The events of a decompressed batch, each with its order.
pub(super) fn events(text: &str) -> impl Iterator<Item = (u64, &str)> {
    text.lines().filter_map(|line| {
        let (order, event) = line.split_once(' ')?;
        Some((u64::from_str_radix(order, 16).ok()?, event))
    })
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

/// Turns lines of the event log into the input of [`pack`]. A crash can leave a torn line, which is
/// skipped.
pub(super) fn label(log: &[u8], first_order: u64, all: bool) -> Vec<u8> {
    let mut lines = Vec::new();
    for (order, event) in (first_order..).zip(String::from_utf8_lossy(log).lines()) {
        let Ok(logged) = serde_json::from_str::<Logged<'_>>(event) else { continue };
        let kind = Kind::of(
            logged.event_source,
            &logged.event_name,
            logged.read_only,
            logged.error_code.is_some(),
        );
        if all || kind != Kind::Read {
            add_line(&mut lines, logged.recipient_account_id, kind, order, event.as_bytes());
        }
    }
    lines
}
