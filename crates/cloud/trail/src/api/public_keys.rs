//! `ListPublicKeys`, which returns the keys with which a client can verify the trail's digests.

use std::time::Duration;

use casemate_aws_wire::{Blob, Code, Error, Output, Result, Timestamp, input};
use casemate_database::Database;
use casemate_iam::Call;
use casemate_iam::policy::Access;
use serde::Serialize;

use crate::records::PublicKey;

/// The current key has no expiry, so the response reports it as valid for this long from now.
const VALIDITY: Duration = Duration::from_hours(30 * 24);

input! {
    struct Request { start_time: Option<Timestamp>, end_time: Option<Timestamp> }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Response<'a> {
    public_key_list: Vec<Entry<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Entry<'a> {
    value: &'a Blob,
    fingerprint: &'a str,
    validity_start_time: Timestamp,
    validity_end_time: Timestamp,
}

/// Lists all keys, whatever time range is requested. A digest that was delayed by an outage can be
/// signed with a key from after its period.
pub(super) async fn list(database: &Database, call: &Call<'_>) -> Result<Output> {
    let Request { start_time, end_time } = call.read()?;
    call.authorize(&Access::new("cloudtrail:ListPublicKeys", "*"))?;
    if start_time.zip(end_time).is_some_and(|(start, end)| start > end) {
        let message = "The start time must not be after the end time.";
        return Err(Error::new(Code::InvalidTimeRangeException, message));
    }

    let mut keys = database.all::<PublicKey>().await?;
    keys.sort_by_key(|key| key.created);
    let ends = keys.iter().skip(1).map(|next| next.created);
    let ends = ends.chain([call.origin.time.0 + VALIDITY]);
    let entries = keys.iter().zip(ends).map(|(key, end)| Entry {
        value: &key.pkcs1,
        fingerprint: &key.fingerprint,
        validity_start_time: Timestamp(key.created),
        validity_end_time: Timestamp(end),
    });

    call.reply(&Response { public_key_list: entries.collect() })
}
