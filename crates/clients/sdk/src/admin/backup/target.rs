//! Authenticates the empty HSM that is to receive a backup's key.

use casemate_client::{Client, Config};
use casemate_crypto::{Secret, digest, hybrid};
use casemate_protocol::messages::{Answer, Ask, BackupHeader, Empty, JoinRequest, Restore};
use casemate_protocol::statements;

use crate::admin::custody::{SignedAcceptList, VerifiedHost, verify_empty_hsm};
use crate::admin::error::AdminError;

/// An empty HSM that waits for a backup.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// Its client address.
    pub address: String,
    /// The fingerprint from its log, which authenticates it.
    pub fingerprint: String,
}

impl RestoreTarget {
    /// The fingerprint of an HSM with these keys.
    #[must_use]
    pub fn fingerprint_of(module: &JoinRequest) -> String {
        hex::encode(&digest::sha256(&[&statements::module(module)])[..16])
    }

    pub(super) fn authenticate(&self, client: &Client) -> Result<JoinRequest, AdminError> {
        let Answer::JoinRequests(answer) = client.call(Ask::Module(Empty {}))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let module = answer.requests.into_iter().next().ok_or(AdminError::UNEXPECTED)?;
        let found = Self::fingerprint_of(&module);
        let Self { address, fingerprint } = self;
        if found.eq_ignore_ascii_case(fingerprint.trim()) {
            return Ok(module);
        }
        Err(AdminError::Conflict(format!(
            "the HSM at {address} has the fingerprint {found}, not {fingerprint}: nothing was sent to it"
        )))
    }
}

/// Refuses to trust a fingerprint with the backup of an attested cluster.
pub(super) fn expect_unattested(header: &BackupHeader) -> Result<(), AdminError> {
    if header.is_attested() {
        return Err(AdminError::Conflict(
            "the backup is under attested custody, where a fingerprint authenticates no HSM: pass the current accept list; nothing was sent"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Checks that a list may stand in for the one in a backup.
fn check_list(header: &BackupHeader, list: &SignedAcceptList) -> Result<(), AdminError> {
    let BackupHeader { accept_list_name: name, accept_list_number: number, .. } = header;
    let cause = if !header.is_attested() {
        "the backup is not under attested custody, and a restore cannot change that".to_owned()
    } else if list.name() != name || list.number() < *number {
        format!("the backup needs the accept list {name:?}, number {number} or higher")
    } else {
        return Ok(());
    };
    Err(AdminError::Conflict(format!("{cause}; nothing was sent")))
}

/// Verifies an HSM's fresh evidence, and encrypts a backup's key for it together with the list. Returns the fields that
/// the first record needs. `key` must have been decrypted under `header`, which authenticates the header's custody.
pub(super) fn seal_for_attested(
    client: &Client,
    (header, header_sha256, key): (&BackupHeader, &[u8; 32], &Secret),
    list: &SignedAcceptList,
    config: &Config,
) -> Result<(Restore, VerifiedHost), AdminError> {
    check_list(header, list)?;
    list.check_signed_for(config)?;
    let (module, host) = verify_empty_hsm(client, list)?;
    let accept_list = list.encode();
    let context = statements::attested_restore(header_sha256, &module, &accept_list);
    let key = hybrid::seal(&module.receiving_key, &context, key.expose())?;
    Ok((Restore { key, accept_list, ..Restore::default() }, host))
}
