//! The keys of a host: an endorsement key, and a P-256 attestation key from a fixed template.
//!
//! A host sends only their public numbers. The verifier computes the attestation key's name from the template, so
//! credential activation succeeds only for a key with exactly these attributes.

use casemate_crypto::digest;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::tpm::{ECDSA, NULL, SHA256};

use super::endorsement::{EndorsementKey, KeyType};

pub(super) const ECC: u16 = 0x0023;
pub(super) const NIST_P256: u16 = 0x0003;

/// `fixedTPM`, `fixedParent`, `sensitiveDataOrigin`, `userWithAuth`, `noDA`, `restricted` and `sign`.
const ATTESTATION_ATTRIBUTES: u32 = 0x0005_0472;

/// A P-256 `SubjectPublicKeyInfo` up to its coordinates.
pub(super) const SPKI_PREFIX: [u8; 27] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00, 0x04,
];

/// Encodes a `TPM2B`. A TPM rejects the result if `bytes` is longer than a length can say.
#[must_use]
pub fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes(), bytes].concat()
}

pub(super) fn words(words: &[u16]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

/// The coordinates of a P-256 public key, big-endian.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// The x coordinate.
    pub x: [u8; 32],
    /// The y coordinate.
    pub y: [u8; 32],
}

impl Point {
    /// Reads the point that ends a `TPMT_PUBLIC`.
    #[must_use]
    pub fn from_public_area(area: &[u8]) -> Option<Self> {
        let (rest, y) = area.split_last_chunk()?;
        let (rest, x) = rest.strip_suffix(&[0, 32])?.split_last_chunk()?;
        rest.ends_with(&[0, 32]).then_some(Self { x: *x, y: *y })
    }

    pub(crate) fn spki(&self) -> Vec<u8> {
        [&SPKI_PREFIX[..], &self.x, &self.y].concat()
    }
}

/// Encodes the `TPMT_PUBLIC` of an attestation key.
fn attestation_key(point: &Point) -> Vec<u8> {
    [
        words(&[ECC, SHA256]),
        ATTESTATION_ATTRIBUTES.to_be_bytes().to_vec(),
        sized(&[]),
        words(&[NULL, ECDSA, SHA256, NIST_P256, NULL]),
        sized(&point.x),
        sized(&point.y),
    ]
    .concat()
}

/// Returns the template of the attestation key, which signs only what the TPM itself generated.
#[must_use]
pub fn attestation_key_template() -> Vec<u8> {
    attestation_key(&Point::default())
}

/// The two keys that a host claims to have in one TPM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostKeys {
    /// The key that the list names.
    pub endorsement: EndorsementKey,
    /// The key that signs quotes.
    pub attestation: Point,
}

impl HostKeys {
    /// Returns the attestation key's TPM name.
    pub(crate) fn attestation_name(&self) -> Vec<u8> {
        let digest = digest::sha256(&[&attestation_key(&self.attestation)]);
        [&SHA256.to_be_bytes()[..], &digest].concat()
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        self.endorsement.encode(writer);
        writer.fixed(&self.attestation.x).fixed(&self.attestation.y);
    }

    pub(crate) fn decode(
        key_type: KeyType,
        reader: &mut Reader<'_>,
    ) -> Result<Self, CanonicalError> {
        let endorsement = EndorsementKey::decode(key_type, reader)?;
        Ok(Self { endorsement, attestation: Point { x: reader.fixed()?, y: reader.fixed()? } })
    }
}
