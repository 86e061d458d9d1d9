//! Moves backups between HSMs and storage without being able to decrypt them.
#![expect(clippy::missing_errors_doc, reason = "`ProviderError` covers them all")]

use std::io::{self, Read as _};

use casemate_crypto::digest;
use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::provider::{Ancestry, BackUp, Change, Operation, Rewrap};
use casemate_protocol::messages::{Answer, JoinRequest};
use casemate_protocol::statements;

use super::{Authority, Connection, ProviderError, Result};
use crate::Refusal;
use crate::backup_chain::{Download, Link, Next, Verifier};

/// Which writes a backup must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Every write that the cluster has acknowledged.
    Majority,
    /// Those that this HSM has. It needs no majority.
    Replica,
}

/// The bytes of a backup file, as `casemate cluster backup` writes it: a full backup and any increments.
pub struct EncryptedBackup(pub Vec<u8>);

impl EncryptedBackup {
    /// Checks that the backup is complete and signed by this SubjectPublicKeyInfo.
    pub fn verify(&self, cluster_key: &[u8]) -> Result<()> {
        let verified = Verifier::new(cluster_key).verify(self.0.as_slice());
        verified.map(drop).map_err(|error| ProviderError::from(error).of_whole_file())
    }

    /// The cluster that the header names.
    pub fn cluster(&self) -> Result<ClusterId> {
        Ok(Link::read(self.0.as_slice())?.cluster())
    }

    /// Whether the header says that the cluster is under attested custody.
    pub fn is_attested(&self) -> Result<bool> {
        Ok(Link::read(self.0.as_slice())?.fields.is_attested())
    }

    /// Returns the header record, which holds the backup's key for each recipient.
    pub fn header(&self) -> Result<Vec<u8>> {
        Ok(Link::read(self.0.as_slice())?.header().to_vec())
    }
}

impl Connection {
    /// Takes a backup with every write that the cluster has acknowledged.
    pub fn back_up(&mut self) -> Result<EncryptedBackup> {
        let mut file = Vec::new();
        let read = self.start_backup(Source::Majority)?.read_to_end(&mut file);
        read.map_err(|error| error.downcast().unwrap_or(ProviderError::UnexpectedReply))?;
        Ok(EncryptedBackup(file))
    }

    /// Starts a full backup, which begins a chain. Errors while reading it wrap a [`ProviderError`].
    pub fn start_backup(&mut self, source: Source) -> Result<Download<'_>> {
        let request = BackUp { local: source == Source::Replica, ..BackUp::default() };
        let first = self.call(Operation::BackUp(request))?;
        self.download(first)
    }

    /// Asks for the difference since a chain's last link, which any HSM may have produced.
    pub fn next_increment(&mut self, after: &Link, source: Source) -> Result<Next<'_>> {
        if !after.can_continue() {
            return Ok(Next::NewChain);
        }
        let (local, header) = (source == Source::Replica, after.header().to_vec());
        match self.call(Operation::BackUp(BackUp { local, after: header, ..BackUp::default() })) {
            Ok(Answer::Number(index)) => Ok(Next::Unchanged { index }),
            Ok(first) => Ok(self.download(first)?.following(after)),
            Err(ProviderError::Refused(Refusal::BackupChainEnded)) => Ok(Next::NewChain),
            Err(error) => Err(error),
        }
    }

    /// Whether the cluster has every write of a link of its own incarnation. `None` if the HSM cannot tell. It needs
    /// the majority.
    pub fn descends_from(&mut self, link: &Link) -> Result<Option<bool>> {
        Ok(match self.call(Operation::CompareBackup(link.header().to_vec()))? {
            Answer::Number(it) if it == Ancestry::Ancestor as u64 => Some(true),
            Answer::Number(it) if it == Ancestry::Diverged as u64 => Some(false),
            _ => None,
        })
    }

    fn download(&mut self, first: Answer) -> Result<Download<'_>> {
        let Answer::BackupPiece(first) = first else { return Err(ProviderError::UnexpectedReply) };
        Ok(Download::new(first, |backup, piece| {
            let request = BackUp { backup, piece, ..BackUp::default() };
            self.call(Operation::BackUp(request)).map_err(io::Error::other)
        })?)
    }

    /// Asks a service cluster for the key of an escrowed backup, encrypted for `target`.
    pub fn rewrap(
        &mut self,
        header: &[u8],
        target: &JoinRequest,
        authority: &Authority,
    ) -> Result<Vec<u8>> {
        self.rewrap_for_pool_hsm(header, target, &[], authority)
    }

    /// Like [`Self::rewrap`], with the [`super::Health::pool_signature`] that `target` reports.
    pub fn rewrap_for_pool_hsm(
        &mut self,
        header: &[u8],
        target: &JoinRequest,
        pool_signature: &[u8],
        authority: &Authority,
    ) -> Result<Vec<u8>> {
        let statement = statements::restore(&digest::sha256(&[header]), target, false);
        let signature = authority.sign(&statement)?;
        let request = Rewrap { header: header.to_vec(), target: Some(target.clone()), signature };
        match self.write_vouched(Change::Rewrap(request), pool_signature)? {
            Answer::Rewrapped(key) => Ok(key),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }
}
