//! Unlocks a backup that a provider holds, for the provider's empty HSM.

use casemate_client::{Client, Config};
use casemate_crypto::{digest, hybrid};
use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::{
    Answer, Ask, BackUp, BackupHeader, BackupPiece, JoinRequest, Restore,
};
use casemate_protocol::statements;
use prost::Message as _;

use super::key::RecoveryKey;
use super::target::{RestoreTarget, expect_unattested, seal_for_attested};
use crate::admin::connection::trust_of;
use crate::admin::custody::{SignedAcceptList, VerifiedHost};
use crate::admin::error::AdminError;
use crate::admin::timestamp::rfc3339;

fn decode(header: &[u8]) -> Result<BackupHeader, AdminError> {
    BackupHeader::decode(header)
        .map_err(|_error| AdminError::Invalid("the backup's header is corrupt".to_owned()))
}

/// Returns the header record that the provider has offered, and its fields.
fn offered(client: &Client, cluster: ClusterId) -> Result<(BackupPiece, BackupHeader), AdminError> {
    let Answer::BackupPiece(offer) = client.call(Ask::BackUp(BackUp::default()))? else {
        return Err(AdminError::UNEXPECTED);
    };
    let header = decode(&offer.record)?;
    if header.cluster != cluster.as_bytes() {
        return Err(AdminError::Conflict(format!(
            "the offered backup is not of {cluster}: nothing was sent"
        )));
    }
    Ok((offer, header))
}

impl RecoveryKey {
    /// Returns the key of the backup with this header record, encrypted for `target`.
    ///
    /// # Errors
    /// If this key is not one of the backup's recipients, or the backup is under attested custody.
    pub fn rewrap(&self, header: &[u8], target: &JoinRequest) -> Result<Vec<u8>, AdminError> {
        let fields = decode(header)?;
        expect_unattested(&fields)?;
        let key = self.backup_key(&fields)?;
        let context = statements::restore(&digest::sha256(&[header]), target, false);
        Ok(hybrid::seal(&target.receiving_key, &context, key.expose())?)
    }

    /// Lets the target decrypt the backup of `cluster` that its provider has offered. Returns when
    /// that backup was taken, in RFC 3339.
    ///
    /// # Errors
    /// If the target has another fingerprint, or the backup has another cluster or recipient.
    pub fn unlock_offered(
        &self,
        target: &RestoreTarget,
        cluster: ClusterId,
    ) -> Result<String, AdminError> {
        let client = Client::new(Config::uninitialized(&target.address).for_command());
        let module = target.authenticate(&client)?;
        let (offer, header) = offered(&client, cluster)?;
        let key = self.rewrap(&offer.record, &module)?;
        client.call(Ask::Restore(Restore {
            restoration: offer.backup,
            record: offer.record,
            key,
            ..Restore::default()
        }))?;
        Ok(rfc3339(header.time_ms))
    }

    /// Like [`Self::unlock_offered`] under attested custody: the HSM at `address` must show fresh evidence that `list`
    /// accepts, and the restored cluster has that list. `config` names the cluster and its CA.
    ///
    /// # Errors
    /// If the list is older than the backup's or not signed under that CA, or the evidence is refused.
    pub fn unlock_attested(
        &self,
        address: &str,
        list: &SignedAcceptList,
        config: &Config,
    ) -> Result<(String, VerifiedHost), AdminError> {
        let client = Client::new(Config::uninitialized(address).for_command());
        let (offer, header) = offered(&client, trust_of(config)?.cluster)?;
        let backup = (&header, &digest::sha256(&[&offer.record]), &self.backup_key(&header)?);
        let (start, host) = seal_for_attested(&client, backup, list, config)?;
        let (restoration, record) = (offer.backup, offer.record);
        client.call(Ask::Restore(Restore { restoration, record, ..start }))?;
        Ok((rfc3339(header.time_ms), host))
    }
}
