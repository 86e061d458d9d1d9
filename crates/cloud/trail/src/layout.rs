//! The names of the trail's files.

use casemate_aws_wire::{AccountId, Region, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) const ROOT: &str = "AWSLogs";
pub(crate) const LOGS: &str = "CloudTrail";
pub(crate) const DIGESTS: &str = "CloudTrail-Digest";
/// Stands in for the account of the events that no tenant receives.
pub(crate) const OPERATOR: &AccountId = &AccountId::from_static("operator");
/// Has the events of the global services, and of regions that the configuration does not list.
pub(crate) const DEFAULT_REGION: &Region = &Region::from_static("us-east-1");
pub(crate) const SUFFIX: &str = ".json.gz";
const TRAIL_NAME: &str = "casemate";

/// An account and a region, which have one chain of digests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stream {
    pub(crate) account: AccountId,
    pub(crate) region: Region,
}

/// `2030/01/31` and `20300131T120000Z`.
fn day_and_time(time: Timestamp) -> (String, String) {
    let text = time.iso8601();
    (format!("{text:.10}").replace('-', "/"), text.replace(['-', ':'], ""))
}

impl Stream {
    /// It sorts after all others.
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

    /// `kind` is [`LOGS`] or [`DIGESTS`].
    pub(crate) fn folder(&self, kind: &str) -> String {
        format!("{ROOT}/{}/{kind}/{}", self.account, self.region)
    }

    /// The stream in whose folders `name` is.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let [ROOT, account, LOGS | DIGESTS, region, _, ..] = Vec::from_iter(name.split('/'))[..]
        else {
            return None;
        };
        Some(Self { account: AccountId::new(account), region: Region::new(region) })
    }

    /// `hash` is that of the file's JSON.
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

/// The file that has a digest's signature, for directories and for copies without S3's metadata.
/// It is written first, so its name tells apart the attempts to write one digest.
pub(crate) fn signature_name(digest: &str, hash: &str) -> String {
    format!("{digest}.{hash:.16}.signature")
}

/// A key without the prefix, which differs in a copy of the trail.
pub(crate) fn name_of(key: &str) -> &str {
    key.rfind("AWSLogs/").map_or(key, |start| &key[start..])
}
