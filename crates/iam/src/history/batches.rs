//! The stored form of the history: gzip of `ORDER EVENT` lines, per account, kind and second.

use std::collections::BTreeMap;
use std::io;

use casemate_aws_wire::Timestamp;
use casemate_crypto::digest;
use casemate_database::HistoryBatch;
use serde::Deserialize;

use crate::event_log::gzip;

/// Before compression. A batch can exceed it by one event.
const BATCH_BYTES: usize = 256 << 10;

fn event_time(event: &str) -> Option<&str> {
    Some(event.split_once(r#""eventTime":""#)?.1.split_once('"')?.0)
}

/// Compresses lines of the form `ACCOUNT NOTABLE ORDER EVENT`. The ids derive from `seed`.
pub(super) fn pack(lines: &[u8], seed: &str) -> io::Result<Vec<HistoryBatch>> {
    // The strict check is many times faster.
    let lines = str::from_utf8(lines).map_or_else(|_| String::from_utf8_lossy(lines), Into::into);
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for line in lines.split_inclusive('\n') {
        let mut fields = line.splitn(3, ' ');
        let [Some(account), Some(notable), Some(rest)] = [(); 3].map(|()| fields.next()) else {
            continue;
        };
        let time = event_time(rest).unwrap_or_default();
        groups.entry((account, notable, time)).or_default().push(rest);
    }
    let (mut batches, mut text) = (Vec::new(), String::new());
    for ((account, notable, time), events) in groups {
        for (count, event) in (1..).zip(&events) {
            text.push_str(event);
            if text.len() < BATCH_BYTES && count < events.len() {
                continue;
            }
            let [a, b, c, d, e, f, g, h, ..] =
                digest::sha256(&[seed.as_bytes(), &batches.len().to_le_bytes()]);
            batches.push(HistoryBatch {
                account: account.into(),
                notable: notable == "1",
                second: Timestamp::parse(time).unwrap_or_else(Timestamp::now).seconds(),
                id: i64::from_le_bytes([a, b, c, d, e, f, g, h]),
                bytes: gzip::compress(text.as_bytes())?,
            });
            text.clear();
        }
    }
    Ok(batches)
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
        let notable = !logged.read_only || logged.error_code.is_some();
        let account = logged.recipient_account_id;
        if !account.is_empty() && (all || notable) {
            let line = format!("{account} {} {order:x} {event}\n", u8::from(notable));
            lines.extend_from_slice(line.as_bytes());
        }
    }
    lines
}
