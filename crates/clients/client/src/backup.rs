//! The backup file: length-prefixed records. The file is untrusted, and is verified completely before any part is used.

use std::io::{self, Read};
use std::time::Duration;

use casemate_crypto::{Hash, digest, verify_spki};
use casemate_protocol::messages::{BACKUP_FORMAT, BackupEnd, BackupHeader};
use casemate_protocol::statements;
use prost::Message as _;

use crate::config::Trust;
use crate::trust::check_issued;

/// The file's first bytes.
pub const MAGIC: [u8; 8] = *b"CSMTBAK\n";
const RECORD_BYTES_MAX: u32 = 8 << 20;

/// Why a backup file is rejected.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The magic is wrong.
    #[error("not a backup file")]
    Other,
    /// A part is missing or altered.
    #[error("the backup is corrupted or truncated")]
    Damaged,
    /// Its format is newer.
    #[error("the backup was created by a newer version: upgrade this program and the HSM")]
    Newer,
    /// Another cluster's key signed it.
    #[error("the backup does not belong to this cluster: {0}")]
    OtherCluster(String),
}

/// The records of a file, in order.
pub struct Records<R>(R);

impl<R: Read> Records<R> {
    /// Starts reading a file.
    ///
    /// # Errors
    /// [`BackupError::Other`].
    pub fn open(mut file: R) -> Result<Self, BackupError> {
        let mut magic = [0; MAGIC.len()];
        match file.read_exact(&mut magic) {
            Ok(()) if magic == MAGIC => Ok(Self(file)),
            _ => Err(BackupError::Other),
        }
    }

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut length = Vec::new();
        (&mut self.0).take(4).read_to_end(&mut length)?;
        if length.is_empty() {
            return Ok(None);
        }
        let length = <[u8; 4]>::try_from(length).map(u32::from_be_bytes);
        let length = length.map_err(|_cut| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        if length > RECORD_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut record = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.0.read_exact(&mut record)?;
        Ok(Some(record))
    }
}

impl<R: Read> Iterator for Records<R> {
    type Item = Result<Vec<u8>, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        let read = self.read().transpose()?;
        Some(read.map_err(|_cut| BackupError::Damaged))
    }
}

/// A verified backup.
pub struct Checked {
    /// Its decoded header.
    pub header: BackupHeader,
    /// The header's bytes in the file.
    pub header_record: Vec<u8>,
    /// The number of records.
    pub records: u64,
}

/// Verifies that a backup is complete and signed by the cluster. Its certificate is checked as of
/// the backup's own time, so the current time has no effect.
///
/// # Errors
/// [`BackupError`].
pub fn check(file: impl Read, trust: &Trust, _now: Duration) -> Result<Checked, BackupError> {
    check_signed_by(file, |header| {
        Ok(check_issued(trust, &header.certificate, header.time_ms / 1_000)?.spki().to_vec())
    })
}

/// Checks that a file is complete and signed by the SubjectPublicKeyInfo that `signer` returns.
///
/// # Errors
/// [`BackupError`].
pub fn check_signed_by(
    file: impl Read,
    signer: impl FnOnce(&BackupHeader) -> Result<Vec<u8>, String>,
) -> Result<Checked, BackupError> {
    let mut records = Records::open(file)?;
    let header_record = records.next().ok_or(BackupError::Damaged)??;
    let header = BackupHeader::decode(header_record.as_slice());
    let header = header.map_err(|_error| BackupError::Damaged)?;
    if header.format > BACKUP_FORMAT {
        return Err(BackupError::Newer);
    }
    let key = signer(&header).map_err(BackupError::OtherCluster)?;
    let mut chain = digest::sha256(&[&header_record]);
    let (mut count, mut last) = (1_u64, records.next().ok_or(BackupError::Damaged)??);
    for record in records {
        chain = digest::sha256(&[&chain, &last]);
        last = record?;
        count += 1;
    }
    let end = BackupEnd::decode(last.as_slice()).map_err(|_error| BackupError::Damaged)?;
    if end.pieces != count - 1 {
        return Err(BackupError::Damaged);
    }
    let statement = statements::backup_end(end.pieces, &chain);
    verify_spki(&key, Hash::Sha256, &statement, &end.signature)
        .map_err(|_error| BackupError::Damaged)?;
    Ok(Checked { header, header_record, records: count + 1 })
}
