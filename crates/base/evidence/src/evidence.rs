//! A host's answer to a challenge.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

use crate::refusal::{Refusal, decode_bounded};
use crate::snp::SnpEvidence;
use crate::tpm::{KeyType, TpmEvidence};

/// Bytes of encoded [`Evidence`].
pub const EVIDENCE_BYTES_MAX: usize = 8_192;

const DOMAIN: &str = "casemate/evidence/v1";

/// The hardware that vouches for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A TPM 2.0 and measured boot.
    Tpm,
    /// AMD SEV-SNP.
    Snp,
}

impl Kind {
    /// Returns `tpm` or `sev-snp`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tpm => "tpm",
            Self::Snp => "sev-snp",
        }
    }
}

/// Writes the byte that starts an offer and evidence: the type of a TPM's endorsement key, or none for SEV-SNP.
pub(crate) fn write_form(key_type: Option<KeyType>, writer: &mut Writer) {
    writer.u8(match key_type {
        Some(KeyType::P256) => 1,
        None => 2,
        Some(KeyType::Rsa2048) => 3,
        Some(KeyType::P384) => 4,
    });
}

pub(crate) fn read_form(reader: &mut Reader<'_>) -> Result<Option<KeyType>, CanonicalError> {
    match reader.u8()? {
        1 => Ok(Some(KeyType::P256)),
        2 => Ok(None),
        3 => Ok(Some(KeyType::Rsa2048)),
        4 => Ok(Some(KeyType::P384)),
        _ => Err(CanonicalError::Value),
    }
}

/// A host's claim of what it runs. Nothing in it counts before [`AcceptList::verify`](crate::AcceptList::verify).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// A quote, and the activated credential.
    Tpm(Box<TpmEvidence>),
    /// A report, and the chip's certificate.
    Snp(Box<SnpEvidence>),
}

impl Evidence {
    /// Returns the kind.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Tpm(_) => Kind::Tpm,
            Self::Snp(_) => Kind::Snp,
        }
    }

    /// Returns the type of a TPM's endorsement key.
    #[must_use]
    pub const fn key_type(&self) -> Option<KeyType> {
        match self {
            Self::Tpm(evidence) => Some(evidence.keys.endorsement.key_type()),
            Self::Snp(_) => None,
        }
    }

    /// Returns the claimed PCR 11 or launch measurement.
    #[must_use]
    pub fn measurement(&self) -> Vec<u8> {
        match self {
            Self::Tpm(evidence) => evidence.pcrs.measurement().to_vec(),
            Self::Snp(evidence) => evidence.report.measurement().to_vec(),
        }
    }

    /// Encodes the evidence.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(DOMAIN);
        write_form(self.key_type(), &mut writer);
        match self {
            Self::Tpm(evidence) => evidence.encode(&mut writer),
            Self::Snp(evidence) => evidence.encode(&mut writer),
        }
        writer.finish()
    }

    /// Decodes evidence.
    ///
    /// # Errors
    /// [`Refusal::Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        decode_bounded("evidence", bytes, EVIDENCE_BYTES_MAX, |bytes| {
            let mut reader = Reader::new(bytes, DOMAIN)?;
            let evidence = match read_form(&mut reader)? {
                Some(key_type) => Self::Tpm(Box::new(TpmEvidence::decode(key_type, &mut reader)?)),
                None => Self::Snp(Box::new(SnpEvidence::decode(&mut reader)?)),
            };
            reader.finish().map(|()| evidence)
        })
    }
}
