//! The digest file in CloudTrail's format, and how to read and verify one.
//!
//! A digest lists the hashes of the log files of one period, and the hash and signature of the
//! previous digest.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Timestamp, UnixMillis};
use casemate_crypto::digest::sha256;
use serde::{Deserialize, Serialize};

use crate::layout::{name_of, signature_name};
use crate::store::{Files, decompress};
use crate::{Fault, PublicKeys, Result};

pub(crate) const HASH_ALGORITHM: &str = "SHA-256";
pub(crate) const SIGNATURE_ALGORITHM: &str = "SHA256withRSA";

type Checked<T> = std::result::Result<T, Fault>;

pub(crate) fn hash(content: &[u8]) -> String {
    hex::encode(sha256(&[content]))
}

/// A digest's entry for a log file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LogFile {
    pub(crate) s3_bucket: String,
    pub(crate) s3_object: String,
    /// The hash of the file's content before compression.
    pub(crate) hash_value: String,
    pub(crate) hash_algorithm: String,
    pub(crate) newest_event_time: String,
    pub(crate) oldest_event_time: String,
}

/// The location, hash, signature and end time of a digest. The next digest of the chain refers to
/// it by these values.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) bucket: String,
    pub(crate) key: String,
    pub(crate) hash: String,
    pub(crate) signature: String,
    pub(crate) end: UnixMillis,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Digest {
    #[serde(rename = "awsAccountId")]
    pub(crate) account: AccountId,
    #[serde(rename = "digestStartTime")]
    pub(crate) start: String,
    #[serde(rename = "digestEndTime")]
    pub(crate) end: String,
    #[serde(rename = "digestS3Bucket")]
    pub(crate) bucket: String,
    #[serde(rename = "digestS3Object")]
    pub(crate) key: String,
    #[serde(rename = "digestPublicKeyFingerprint")]
    pub(crate) fingerprint: String,
    #[serde(rename = "digestSignatureAlgorithm")]
    pub(crate) algorithm: String,
    #[serde(rename = "newestEventTime")]
    pub(crate) newest_event: Option<String>,
    #[serde(rename = "oldestEventTime")]
    pub(crate) oldest_event: Option<String>,
    #[serde(rename = "previousDigestS3Bucket")]
    pub(crate) previous_bucket: Option<String>,
    #[serde(rename = "previousDigestS3Object")]
    pub(crate) previous_key: Option<String>,
    #[serde(rename = "previousDigestHashValue")]
    pub(crate) previous_hash: Option<String>,
    #[serde(rename = "previousDigestHashAlgorithm")]
    pub(crate) previous_hash_algorithm: Option<String>,
    #[serde(rename = "previousDigestSignature")]
    pub(crate) previous_signature: Option<String>,
    #[serde(rename = "logFiles")]
    pub(crate) log_files: Vec<LogFile>,
    /// The end time of the newest digest of other chains, by `ACCOUNT/REGION`. It reveals the
    /// removal of a whole chain. CloudTrail has no such member, and its validator ignores it.
    #[serde(rename = "otherChains", default)]
    pub(crate) other_chains: BTreeMap<String, String>,
}

impl Digest {
    /// Returns the text that the digest's signature covers. `hash` is the hash of the digest's
    /// JSON.
    pub(crate) fn message(&self, hash: &str) -> String {
        let previous = self.previous_signature.as_deref().unwrap_or("null");
        format!("{}\n{}/{}\n{hash}\n{previous}", self.end, self.bucket, self.key)
    }

    fn link(&self, hash: String, signature: String) -> Link {
        let end = Timestamp::parse(&self.end).map_or(UnixMillis::EPOCH, |end| end.0);
        Link { bucket: self.bucket.clone(), key: self.key.clone(), hash, signature, end }
    }

    /// Decodes the digest file `name`, and checks that it was written under that name. Returns the
    /// digest and the hash of its JSON.
    fn decode(name: &str, gzip: &[u8]) -> Checked<(Self, String)> {
        let json = decompress(gzip).unwrap_or_default();
        let digest = serde_json::from_slice::<Self>(&json).ok().ok_or(Fault::Unsigned)?;
        if name_of(&digest.key) == name { Ok((digest, hash(&json))) } else { Err(Fault::Moved) }
    }

    /// Verifies the digest's signature, which is in hexadecimal, and returns the link to the
    /// digest.
    pub(crate) fn check(&self, keys: &PublicKeys, hash: String, signature: &[u8]) -> Checked<Link> {
        let signature = hex::decode(signature.trim_ascii()).unwrap_or_default();
        let (message, link) = (self.message(&hash), self.link(hash, hex::encode(&signature)));
        keys.verify(&self.fingerprint, &message, &signature, link.end).map(|()| link)
    }

    /// Reads a digest and verifies its signature. The outer error means that the store failed, and
    /// the inner error that the digest is missing or invalid.
    pub(crate) fn read(
        files: &Files,
        keys: &PublicKeys,
        name: &str,
    ) -> Result<Checked<(Self, Link)>> {
        let gzip = files.read(name)?.ok_or(Fault::Missing);
        let (digest, hash) = match gzip.and_then(|gzip| Self::decode(name, &gzip)) {
            Ok(decoded) => decoded,
            Err(fault) => return Ok(Err(fault)),
        };

        let signature = files.read(&signature_name(name, &hash))?.unwrap_or_default();
        Ok(digest.check(keys, hash, &signature).map(|link| (digest, link)))
    }
}

/// Checks the content of the digest file `name` against its signature, which is in hexadecimal.
pub fn verify_digest(keys: &PublicKeys, name: &str, gzip: &[u8], signature: &[u8]) -> Checked<()> {
    let (digest, hash) = Digest::decode(name, gzip)?;
    digest.check(keys, hash, signature).map(drop)
}
