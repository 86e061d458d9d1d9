//! The names of the trail's folders and files, which follow CloudTrail's layout in S3.

use casemate_aws_wire::{AccountId, Region, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) const ROOT: &str = "AWSLogs";
pub(crate) const LOGS: &str = "CloudTrail";
pub(crate) const DIGESTS: &str = "CloudTrail-Digest";
/// The pseudo-account for the events that belong to no tenant.
pub(crate) const OPERATOR: &AccountId = &AccountId::from_static("operator");
/// The region whose stream also gets the events of global services, and of regions that the
/// configuration does not list.
pub(crate) const DEFAULT_REGION: &Region = &Region::from_static("us-east-1");
pub(crate) const SUFFIX: &str = ".json.gz";
const TRAIL_NAME: &str = "casemate";

/// A pair of account and region. Each stream has its own log files and its own chain of digests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stream {
    pub(crate) account: AccountId,
    pub(crate) region: Region,
}

/// Formats a time for a folder (`2030/01/31`) and for a file name (`20300131T120000Z`).
fn day_and_time(time: Timestamp) -> (String, String) {
    let text = time.iso8601();
    (format!("{text:.10}").replace('-', "/"), text.replace(['-', ':'], ""))
}

impl Stream {
    /// Returns the operator's stream, which sorts after the streams of all tenants.
    pub(crate) fn operator() -> Self {
        Self { account: OPERATOR.clone(), region: DEFAULT_REGION.clone() }
    }

    /// The inverse of [`Self::id`].
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let (account, region) = id.split_once('/')?;
        Some(Self { account: AccountId::new(account), region: Region::new(region) })
    }

    pub(crate) fn id(&self) -> String {
        format!("{}/{}", self.account, self.region)
    }

    /// Returns the stream's folder for `kind`, which is [`LOGS`] or [`DIGESTS`].
    pub(crate) fn folder(&self, kind: &str) -> String {
        format!("{ROOT}/{}/{kind}/{}", self.account, self.region)
    }

    /// Returns the stream to which the file `name` belongs, or `None` if it is in no stream's
    /// folders.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let [ROOT, account, LOGS | DIGESTS, region, _, ..] = Vec::from_iter(name.split('/'))[..]
        else {
            return None;
        };
        Some(Self { account: AccountId::new(account), region: Region::new(region) })
    }

    /// Returns the name of a log file. `hash` is the hash of the file's JSON.
    pub(crate) fn log_name(&self, time: Timestamp, hash: &str) -> String {
        let (Self { account, region }, (day, time)) = (self, day_and_time(time));
        let folder = self.folder(LOGS);
        format!("{folder}/{day}/{account}_{LOGS}_{region}_{time:.13}Z_{hash:.16}{SUFFIX}")
    }

    pub(crate) fn digest_name(&self, end: Timestamp) -> String {
        let (Self { account, region }, (day, time)) = (self, day_and_time(end));
        let folder = self.folder(DIGESTS);
        format!("{folder}/{day}/{account}_{DIGESTS}_{region}_{TRAIL_NAME}_{region}_{time}{SUFFIX}")
    }
}

/// Returns the name of the file that holds a digest's signature.
///
/// CloudTrail keeps the signature in S3 metadata, which a directory or a copy of the trail lacks.
/// This file is written before the digest, so its name includes the digest's hash: a failed attempt
/// must not block the signature of the next one.
pub(crate) fn signature_name(digest: &str, hash: &str) -> String {
    format!("{digest}.{hash:.16}.signature")
}

/// Strips the trail's prefix from an S3 key. The prefix can differ in a copy of the trail.
pub(crate) fn name_of(key: &str) -> &str {
    key.rfind("AWSLogs/").map_or(key, |start| &key[start..])
}
