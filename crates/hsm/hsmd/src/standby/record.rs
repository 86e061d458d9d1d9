//! The file that makes a claim survive restarts. It is checked for corruption, but not authenticated.

use std::io;
use std::path::Path;

use casemate_crypto::digest;
use casemate_keyfile::PendingFile;
use casemate_protocol::messages::admission::Admission;
use casemate_protocol::messages::host::Claim;
use prost::Message;

use crate::zeroize::CLAIM_FILE;

/// The stored claim, followed by its SHA-256.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    /// Without its passphrase.
    #[prost(message, required, tag = "1")]
    pub(super) claim: Claim,
    /// Whether the daemon must wait until the claim is repeated.
    #[prost(bool, tag = "2")]
    pub(super) stopped: bool,
    #[prost(string, tag = "3")]
    pub(super) failure: String,
    /// Absent if a front end from before 0.6 made the claim.
    #[prost(message, optional, tag = "4")]
    pub(super) admission: Option<Admission>,
    /// Kept so that they are admitted at once after a restart.
    #[prost(fixed32, repeated, tag = "5")]
    pub(super) front_ends: Vec<u32>,
}

impl Record {
    pub(super) fn of(claim: &Claim) -> Self {
        let mut claim = claim.clone();
        drop(casemate_crypto::Secret::from_vec(std::mem::take(&mut claim.passphrase)));
        Self { claim, ..Self::default() }
    }

    pub(super) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(directory.join(CLAIM_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let intact = bytes.split_last_chunk().filter(|(it, sum)| digest::sha256(&[it]) == **sum);
        let record = intact.and_then(|(content, _)| Self::decode(content).ok());
        record.map(Some).ok_or_else(|| io::Error::other("it is corrupt"))
    }

    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        let mut bytes = self.encode_to_vec();
        bytes.extend(digest::sha256(&[&bytes]));
        PendingFile::create(&directory.join(CLAIM_FILE), 0o600)?.commit(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_no_passphrase_and_any_corruption_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, path) = (directory.path(), directory.path().join(CLAIM_FILE));
        assert_eq!(Record::read(directory).unwrap(), None);
        let claim =
            Claim { name: "hsm-1".into(), passphrase: b"pebble".to_vec(), ..Claim::default() };
        Record::of(&claim).write(directory).unwrap();
        assert_eq!(Record::read(directory).unwrap().unwrap().claim.name, "hsm-1");
        let right = std::fs::read(&path).unwrap();
        assert!(!right.windows(6).any(|window| window == b"pebble"));
        for position in 0..right.len() {
            let mut flipped = right.clone();
            flipped[position] ^= 1;
            for wrong in [&flipped[..], &right[..position]] {
                std::fs::write(&path, wrong).unwrap();
                Record::read(directory).unwrap_err();
            }
        }
    }
}
