//! Credentials from a backup, which are brought up to date with the rotations that followed the
//! backup.
//!
//! Without that, new backups would be encrypted for a retired recovery key, and a pool's hosts
//! would present certificates of an unknown CA.

use zeroize::Zeroizing;

use super::BackupKeys;
use crate::context::credentials::Credentials;
use crate::context::error::{Result, invalid};

/// The content of a `credentials.json` from a backup.
pub struct RestoredCredentials(Credentials);

impl RestoredCredentials {
    /// Parses the file's content.
    pub fn parse(content: &[u8]) -> Result<Self> {
        // The parser's own message could quote a secret.
        let parsed = serde_json::from_slice(casemate_keyfile::decode_text(content).expose());
        parsed.map(Self).map_err(|error| {
            invalid(format!("the backup's credentials are malformed at line {}", error.line()))
        })
    }

    /// Applies the rotations that `later`, newer credentials of the same installation, have been
    /// through.
    pub fn catch_up(&mut self, mut later: Self) -> Result<()> {
        self.0.catch_up(&mut later.0)
    }

    /// Checks that these credentials may replace `present`. They must belong to the same
    /// installation, and must not undo a rotation.
    pub fn check_replaces(&self, present: &Self) -> Result<()> {
        let new = &self.0;
        let old = &present.0;

        if new.ca(0)?.certificate != old.ca(0)?.certificate {
            return Err(invalid("these are the credentials of another installation"));
        }
        if new.progress() < old.progress()
            || new.ca_version() < old.ca_version()
            || old.retired_recovery_keys()?.contains(&new.recovery_key()?)
        {
            return Err(invalid("these credentials are older than the present ones"));
        }
        Ok(())
    }

    /// Makes a public key the recovery key, unless it has been retired.
    pub fn use_recovery_key(&mut self, public_key: &[u8]) -> Result<()> {
        self.0.advance_recovery_key(public_key)
    }

    /// The current public recovery key, and then the retired ones.
    pub fn recovery_keys(&self) -> Result<Vec<Vec<u8>>> {
        self.0.recovery_keys()
    }

    /// The oldest version of the secrets that the database and the service clusters may still use.
    #[must_use]
    pub fn oldest_in_use(&self) -> usize {
        self.0.oldest_in_use()
    }

    /// Measures how far the credentials have been rotated. Returns the progress of
    /// `rotate credentials`, the number of installation CAs, and the number of recovery keys.
    pub fn rotations(&self) -> Result<[usize; 3]> {
        Ok([self.0.progress(), self.0.trusted_authorities().end, self.recovery_keys()?.len()])
    }

    /// Whether every record of the database has a MAC.
    #[must_use]
    pub const fn has_record_macs(&self) -> bool {
        self.0.records_authenticated
    }

    /// The keys with which these credentials write to the backup store.
    pub fn backup_keys(&self) -> Result<BackupKeys> {
        BackupKeys::of(&self.0)
    }

    /// The file's content.
    pub fn encode(&self) -> Result<Zeroizing<Vec<u8>>> {
        Ok(Zeroizing::new(serde_json::to_vec_pretty(&self.0).map_err(std::io::Error::other)?))
    }
}
