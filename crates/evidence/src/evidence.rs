//! A host's answer to a challenge.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

use crate::refusal::{Refusal, decode_bounded};
use crate::snp::SnpEvidence;
use crate::tpm::TpmEvidence;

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

    pub(crate) fn encode(self, writer: &mut Writer) {
        writer.u8(match self {
            Self::Tpm => 1,
            Self::Snp => 2,
        });
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        match reader.u8()? {
            1 => Ok(Self::Tpm),
            2 => Ok(Self::Snp),
            _ => Err(CanonicalError::Value),
        }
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
        self.kind().encode(&mut writer);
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
            let evidence = match Kind::decode(&mut reader)? {
                Kind::Tpm => Self::Tpm(Box::new(TpmEvidence::decode(&mut reader)?)),
                Kind::Snp => Self::Snp(Box::new(SnpEvidence::decode(&mut reader)?)),
            };
            reader.finish().map(|()| evidence)
        })
    }
}
