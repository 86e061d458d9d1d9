//! The stored form of the history: gzip of `ORDER EVENT` lines, per account, kind and second.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write as _};

use casemate_aws_wire::Timestamp;
use casemate_crypto::digest;
use casemate_database::HistoryBatch;
use serde::Deserialize;

use super::{ChangeBatch, index};
use crate::Kind;

/// Before compression. A batch can exceed it by one event.
const BATCH_BYTES: usize = 256 << 10;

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

pub(super) fn event_time(event: &str) -> Option<&str> {
    Some(event.split_once(r#""eventTime":""#)?.1.split_once('"')?.0)
}

/// Compresses lines of the form `ACCOUNT KIND ORDER EVENT`. The ids derive from `seed`.
pub(crate) fn pack(lines: &[u8], seed: &str) -> io::Result<Packed> {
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
    let (mut packed, mut text) = (Packed::default(), String::new());
    for ((account, kind, time), events) in groups {
        for (count, event) in (1..).zip(&events) {
            text.push_str(event);
            if text.len() < BATCH_BYTES && count < events.len() {
                continue;
            }
            let number = packed.changes.len() + packed.others.len();
            let [a, b, c, d, e, f, g, h, ..] =
                digest::sha256(&[seed.as_bytes(), &number.to_le_bytes()]);
            let batch = HistoryBatch {
                account: account.into(),
                notable: kind != "r",
                second: Timestamp::parse(time).unwrap_or_else(Timestamp::now).seconds(),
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
