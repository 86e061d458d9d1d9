//! Verifies a chain without decrypting it.

use std::io::Read;
use std::time::Duration;

use casemate_client::Trust;
use casemate_client::backup::{BackupError, check, check_signed_by};

use super::error::{ChainError, Fault};
use super::file::LinkFile;
use super::link::Link;

enum Signer {
    Key(Vec<u8>),
    /// The key in the full backup's certificate, which must be this cluster's.
    Certified(Box<Trust>),
}

/// Checks that links are complete, signed by the cluster key, and in order.
pub struct Verifier {
    signer: Signer,
    first: Option<Link>,
    last: Option<Link>,
}

impl Verifier {
    /// Expects a full backup that is signed by this SubjectPublicKeyInfo.
    #[must_use]
    pub fn new(cluster_key: &[u8]) -> Self {
        Self { signer: Signer::Key(cluster_key.to_vec()), first: None, last: None }
    }

    pub(crate) fn trusting(trust: &Trust) -> Self {
        Self { signer: Signer::Certified(Box::new(trust.clone())), first: None, last: None }
    }

    /// The full backup, once it has been verified.
    #[must_use]
    pub const fn first(&self) -> Option<&Link> {
        self.first.as_ref()
    }

    /// The last consistent point.
    #[must_use]
    pub const fn last(&self) -> Option<&Link> {
        self.last.as_ref()
    }

    /// Verifies the chain's next file, and returns the last link in it.
    ///
    /// # Errors
    /// The first link that is rejected. Another file can then be offered in its place.
    pub fn verify(&mut self, file: impl Read) -> Result<Link, ChainError> {
        self.verify_while(file, |_| true)?;
        self.last.clone().ok_or_else(|| self.error(BackupError::Damaged.into()))
    }

    /// Verifies links until the file ends, or `wanted` declines one.
    pub(crate) fn verify_while(
        &mut self,
        file: impl Read,
        wanted: impl Fn(&Link) -> bool,
    ) -> Result<(), ChainError> {
        let mut file = LinkFile::new(file);
        loop {
            let link = self.next(&mut file).map_err(|fault| self.error(file.explain(fault)))?;
            if !wanted(&link) {
                return Ok(());
            }
            self.first.get_or_insert_with(|| link.clone());
            self.last = Some(link);
            if !file.next_link().map_err(|cause| self.error(cause.into()))? {
                return Ok(());
            }
        }
    }

    fn next(&mut self, file: impl Read) -> Result<Link, Fault> {
        let checked = match &self.signer {
            Signer::Key(key) => check_signed_by(file, |_| Ok(key.clone()))?,
            Signer::Certified(trust) => {
                let checked = check(file, trust, Duration::ZERO)?;
                let parsed = x509_parser::parse_x509_certificate(&checked.header.certificate);
                let (_, certificate) = parsed.or(Err(BackupError::Damaged))?;
                self.signer = Signer::Key(certificate.public_key().raw.to_vec());
                checked
            }
        };
        let link = Link::from_header(checked.header_record)?;
        link.check_follows(self.last())?;
        Ok(link)
    }

    fn error(&self, fault: Fault) -> ChainError {
        ChainError { sequence: Link::sequence_after(self.last()), fault }
    }
}
