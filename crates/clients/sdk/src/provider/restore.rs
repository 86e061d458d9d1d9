//! Sends a backup chain to an empty HSM.
#![expect(clippy::missing_errors_doc, reason = "`ProviderError` covers them all")]

use std::io::{self, Read};

use casemate_crypto::{Secret, digest};
use casemate_protocol::messages::provider::{DrilledKey, ListDrilled, Operation};
use casemate_protocol::messages::{Answer, Restore};

use super::{Connection, EncryptedBackup, ProviderError, Result};
use crate::Refusal;
use crate::admin::backup::RestoreReport;
use crate::backup_chain::{BackupError, ChainError, for_each_record};

impl Connection {
    /// Like [`Self::restore_chain`], from memory.
    pub fn restore(&mut self, backup: &EncryptedBackup, key: Option<Vec<u8>>) -> Result<()> {
        let restored = self.restore_chain([Ok(backup.0.as_slice())], key);
        restored.map(drop).map_err(ProviderError::of_whole_file)
    }

    /// Restores a full backup and its increments onto this empty HSM, with the full backup's key
    /// encrypted for it. After an interruption, call it again.
    ///
    /// Without a key the backup is offered to the customer, and the call is refused with
    /// `BackupUnknown` until they have unlocked it.
    pub fn restore_chain<R: Read>(
        &mut self,
        links: impl IntoIterator<Item = io::Result<R>>,
        key: Option<Vec<u8>>,
    ) -> Result<RestoreReport> {
        self.upload(links, key, None)
    }

    /// Loads a chain as [`Self::restore_chain`] does, tests each key, and leaves the HSM empty.
    /// `each` gets every key, unless the cluster is under customer custody.
    pub fn drill_chain<R: Read>(
        &mut self,
        links: impl IntoIterator<Item = io::Result<R>>,
        key: Vec<u8>,
        mut each: impl FnMut(DrilledKey),
    ) -> Result<RestoreReport> {
        let restoration = Secret::random(16).expose().to_vec();
        let report = self.upload(links, Some(key), Some(&restoration))?;
        let mut request = ListDrilled { restoration, after: 0 };
        loop {
            let Answer::DrilledKeys(page) = self.call(Operation::ListDrilled(request.clone()))?
            else {
                return Err(ProviderError::UnexpectedReply);
            };
            match page.keys.last() {
                None => return Ok(report),
                Some(last) if last.number > request.after => request.after = last.number,
                Some(_) => return Err(ProviderError::UnexpectedReply),
            }
            page.keys.into_iter().for_each(&mut each);
        }
    }

    fn upload<R: Read>(
        &mut self,
        links: impl IntoIterator<Item = io::Result<R>>,
        mut key: Option<Vec<u8>>,
        drill: Option<&[u8]>,
    ) -> Result<RestoreReport> {
        let (mut id, mut report) = (drill.map(<[u8]>::to_vec), None);
        for_each_record(links, None, |sequence, part| {
            // The customer's unlock starts a restoration under the header's digest.
            let restoration =
                id.get_or_insert_with(|| digest::sha256(&[&part.record]).to_vec()).clone();
            let operation = match key.take() {
                None if part.piece == 0 => Operation::OfferBackup(part.record),
                key => {
                    let (key, drill) = (key.unwrap_or_default(), drill.is_some());
                    Operation::Restore(Restore { restoration, key, drill, ..part })
                }
            };
            match self.call(operation) {
                Ok(Answer::Restored(restored)) => report = Some(RestoreReport::new(restored)),
                Ok(_) => {}
                // In the full backup, the key may be at fault instead.
                Err(ProviderError::Refused(Refusal::BackupDamaged)) if sequence > 0 => {
                    return Err(ChainError { sequence, fault: BackupError::Damaged.into() }.into());
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })?;
        report.ok_or(ProviderError::UnexpectedReply)
    }
}
