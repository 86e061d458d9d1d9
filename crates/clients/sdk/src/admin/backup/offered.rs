//! Unlocks a backup that a provider holds, for the provider's empty HSM.

use casemate_client::{Client, Config};
use casemate_crypto::{Secret, digest, hybrid};
use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::{
    Answer, Ask, BackUp, BackupHeader, BackupPiece, JoinRequest, Restore,
};
use casemate_protocol::statements;
use prost::Message as _;

use super::key::RecoveryKey;
use super::not_before::NotBefore;
use super::target::{RestoreTarget, expect_unattested, seal_for_attested};
use crate::admin::connection::trust_of;
use crate::admin::custody::{SignedAcceptList, VerifiedHost};
use crate::admin::error::AdminError;
use crate::admin::timestamp::rfc3339;

fn decode(header: &[u8]) -> Result<BackupHeader, AdminError> {
    BackupHeader::decode(header)
        .map_err(|_error| AdminError::Invalid("the backup's header is corrupt".to_owned()))
}

/// The backup that a provider has offered to an empty HSM. Nothing has been sent to that HSM yet.
///
/// Its time and index are authentic, because its key decrypts only under them. They are those of the full backup, which
/// is the oldest state that the provider can restore with that key.
pub struct OfferedBackup {
    client: Client,
    offer: BackupPiece,
    header: BackupHeader,
    key: Secret,
}

impl OfferedBackup {
    /// When it was taken, by the clock of the HSM that took it, in RFC 3339.
    #[must_use]
    pub fn time(&self) -> String {
        rfc3339(self.header.time_ms)
    }

    /// The last Raft index that it contains.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.header.index
    }

    /// Checks that it is recent enough.
    ///
    /// # Errors
    /// [`AdminError::Conflict`] if it is older than `earliest`, or dated in the future.
    pub fn check_not_before(&self, earliest: NotBefore) -> Result<(), AdminError> {
        earliest.check(self.header.time_ms)
    }

    /// Lets the HSM decrypt it, if that HSM has this fingerprint.
    ///
    /// # Errors
    /// If the HSM has another fingerprint, or the backup is under attested custody.
    pub fn unlock(self, target: &RestoreTarget) -> Result<(), AdminError> {
        let module = target.authenticate(&self.client)?;
        expect_unattested(&self.header)?;
        let key = seal_for(&module, &self.offer.record, &self.key)?;
        self.send(Restore { key, ..Restore::default() })
    }

    /// Lets the HSM decrypt it under attested custody: the HSM must show fresh evidence that `list` accepts, and the
    /// restored cluster has that list. `config` names the cluster and its CA.
    ///
    /// # Errors
    /// If the list is older than the backup's or not signed under that CA, or the evidence is refused.
    pub fn unlock_attested(
        self,
        list: &SignedAcceptList,
        config: &Config,
    ) -> Result<VerifiedHost, AdminError> {
        let backup = (&self.header, &digest::sha256(&[&self.offer.record]), &self.key);
        let (start, host) = seal_for_attested(&self.client, backup, list, config)?;
        self.send(start).map(|()| host)
    }

    fn send(self, start: Restore) -> Result<(), AdminError> {
        let (restoration, record) = (self.offer.backup, self.offer.record);
        self.client.call(Ask::Restore(Restore { restoration, record, ..start }))?;
        Ok(())
    }
}

/// Encrypts the key of the backup with this header record for `target`.
fn seal_for(target: &JoinRequest, header: &[u8], key: &Secret) -> Result<Vec<u8>, AdminError> {
    let context = statements::restore(&digest::sha256(&[header]), target, false);
    Ok(hybrid::seal(&target.receiving_key, &context, key.expose())?)
}

impl RecoveryKey {
    /// Returns the key of the backup with this header record, encrypted for `target`.
    ///
    /// # Errors
    /// If this key is not one of the backup's recipients, or the backup is under attested custody.
    pub fn rewrap(&self, header: &[u8], target: &JoinRequest) -> Result<Vec<u8>, AdminError> {
        let fields = decode(header)?;
        expect_unattested(&fields)?;
        seal_for(target, header, &self.backup_key(&fields)?)
    }

    /// Asks the empty HSM at `address` which backup of `cluster` its provider has offered.
    ///
    /// # Errors
    /// If none is offered, or it has another cluster or recipient.
    pub fn offered_backup(
        &self,
        address: &str,
        cluster: ClusterId,
    ) -> Result<OfferedBackup, AdminError> {
        let client = Client::new(Config::uninitialized(address).for_command());
        let Answer::BackupPiece(offer) = client.call(Ask::BackUp(BackUp::default()))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let header = decode(&offer.record)?;
        if header.cluster != cluster.as_bytes() {
            return Err(AdminError::Conflict(format!(
                "the offered backup is not of {cluster}: nothing was sent"
            )));
        }
        Ok(OfferedBackup { key: self.backup_key(&header)?, client, offer, header })
    }

    /// [Unlocks](OfferedBackup::unlock) whichever backup of `cluster` is offered. Returns when it was taken, in RFC 3339.
    ///
    /// # Errors
    /// If the target has another fingerprint, or the backup has another cluster or recipient.
    pub fn unlock_offered(
        &self,
        target: &RestoreTarget,
        cluster: ClusterId,
    ) -> Result<String, AdminError> {
        let backup = self.offered_backup(&target.address, cluster)?;
        let time = backup.time();
        backup.unlock(target).map(|()| time)
    }

    /// Like [`Self::unlock_offered`], [under attested custody](OfferedBackup::unlock_attested).
    ///
    /// # Errors
    /// If the list is older than the backup's or not signed under the CA of `config`, or the evidence is refused.
    pub fn unlock_attested(
        &self,
        address: &str,
        list: &SignedAcceptList,
        config: &Config,
    ) -> Result<(String, VerifiedHost), AdminError> {
        let backup = self.offered_backup(address, trust_of(config)?.cluster)?;
        Ok((backup.time(), backup.unlock_attested(list, config)?))
    }
}
