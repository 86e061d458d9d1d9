//! The header of a full backup or an increment.

use std::io::Read;

use casemate_client::backup::{BackupError, Records};
use casemate_crypto::digest;
use casemate_protocol::identity::{ClusterId, Incarnation};
use casemate_protocol::messages::{BACKUP_FORMAT, BackupHeader};
use prost::Message as _;

use super::error::Fault;

/// A link's header. It holds no secret, and is all that any HSM of the cluster needs to continue
/// the chain. Only a [`Verifier`](super::Verifier) shows that it is authentic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    record: Vec<u8>,
    pub(crate) fields: BackupHeader,
    cluster: ClusterId,
    incarnation: Incarnation,
}

impl Link {
    /// Reads the header at the start of a file.
    ///
    /// # Errors
    /// If the file does not start with one.
    pub fn read(file: impl Read) -> Result<Self, BackupError> {
        Self::from_header(Records::open(file)?.next().ok_or(BackupError::Damaged)??)
    }

    /// Parses the output of [`Self::header`].
    ///
    /// # Errors
    /// If it is no header, or has a newer format.
    pub fn from_header(record: Vec<u8>) -> Result<Self, BackupError> {
        let fields = BackupHeader::decode(record.as_slice()).or(Err(BackupError::Damaged))?;
        if fields.format > BACKUP_FORMAT {
            return Err(BackupError::Newer);
        }
        match (fields.cluster.as_slice().try_into(), fields.incarnation.as_slice().try_into()) {
            (Ok(cluster), Ok(incarnation)) => {
                Ok(Self { record, fields, cluster: ClusterId::from_bytes(cluster), incarnation })
            }
            _ => Err(BackupError::Damaged),
        }
    }

    /// The header record.
    #[must_use]
    pub fn header(&self) -> &[u8] {
        &self.record
    }

    /// The cluster.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The cluster's incarnation.
    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The last committed log index that the link contains.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.fields.index.saturating_sub(self.fields.unconfirmed)
    }

    /// How many later writes a survivor took from its log without knowing that they were committed.
    /// Within an incarnation, the most advanced copy has the highest `(index, unconfirmed)`.
    #[must_use]
    pub const fn unconfirmed(&self) -> u64 {
        self.fields.unconfirmed
    }

    /// The position in the chain: 0 for the full backup.
    #[must_use]
    pub const fn sequence(&self) -> u64 {
        self.fields.sequence
    }

    /// When it was taken by the cluster's time, in milliseconds since 1970.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.fields.time_ms
    }

    /// How many objects the cluster had.
    #[must_use]
    pub const fn objects(&self) -> u64 {
        self.fields.objects
    }

    /// The cluster's certificate, followed by its issuers, in DER. Only the full backup has it.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        &self.fields.certificate
    }

    /// SHA-256 of the header, which identifies the link.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        digest::sha256(&[&self.record])
    }

    /// The digest of the chain's full backup.
    #[must_use]
    pub fn chain(&self) -> [u8; 32] {
        self.fields.chain.as_slice().try_into().unwrap_or_else(|_full| self.digest())
    }

    /// The digest of the link before an increment.
    #[must_use]
    pub fn previous(&self) -> Option<[u8; 32]> {
        self.fields.previous.as_slice().try_into().ok()
    }

    /// SHA-256 of each public key that unlocks the chain. Only the full backup lists them.
    #[must_use]
    pub fn recipients(&self) -> Vec<[u8; 32]> {
        self.fields
            .keys
            .iter()
            .filter_map(|key| key.key_sha256.as_slice().try_into().ok())
            .collect()
    }

    /// Whether increments can follow: the cluster was at feature level 3 or later.
    #[must_use]
    pub const fn can_continue(&self) -> bool {
        !self.fields.cursor.is_empty()
    }

    /// The position of the link that follows `last`.
    pub(super) fn sequence_after(last: Option<&Self>) -> u64 {
        last.map_or(0, |last| last.sequence().saturating_add(1))
    }

    pub(super) fn check_follows(&self, last: Option<&Self>) -> Result<(), Fault> {
        if self.sequence() != Self::sequence_after(last) {
            return Err(Fault::OutOfOrder { found: self.sequence() });
        }
        if self.previous() != last.map(Self::digest) {
            return Err(Fault::OtherChain);
        }
        Ok(())
    }
}
