//! The endorsement key and the attestation key: P-256 primary keys from fixed templates.
//!
//! A host sends only their points. The verifier computes the attestation key's name from the template, so credential
//! activation succeeds only for a key with exactly these attributes.

use casemate_crypto::digest;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::tpm::{ECDSA, NULL, SHA256};

const ECC: u16 = 0x0023;
const NIST_P256: u16 = 0x0003;
const AES: u16 = 0x0006;
const CFB: u16 = 0x0043;

/// `fixedTPM`, `fixedParent`, `sensitiveDataOrigin`, `adminWithPolicy`, `restricted` and `decrypt`.
const ENDORSEMENT_ATTRIBUTES: u32 = 0x0003_00b2;
/// `TPM2_PolicySecret(TPM_RH_ENDORSEMENT)`.
const ENDORSEMENT_POLICY: [u8; 32] = [
    0x83, 0x71, 0x97, 0x67, 0x44, 0x84, 0xb3, 0xf8, 0x1a, 0x90, 0xcc, 0x8d, 0x46, 0xa5, 0xd7, 0x24,
    0xfd, 0x52, 0xd7, 0x6e, 0x06, 0x52, 0x0b, 0x64, 0xf2, 0xa1, 0xda, 0x1b, 0x33, 0x14, 0x69, 0xaa,
];
/// `fixedTPM`, `fixedParent`, `sensitiveDataOrigin`, `userWithAuth`, `noDA`, `restricted` and `sign`.
const ATTESTATION_ATTRIBUTES: u32 = 0x0005_0472;

/// A P-256 `SubjectPublicKeyInfo` up to its coordinates.
const SPKI_PREFIX: [u8; 27] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00, 0x04,
];

/// Encodes a `TPM2B`. A TPM rejects the result if `bytes` is longer than a length can say.
#[must_use]
pub fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes(), bytes].concat()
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

    /// Returns the SHA-256 of the `SubjectPublicKeyInfo`, by which a list names a host.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        digest::sha256(&[&self.spki()])
    }

    pub(crate) fn spki(&self) -> Vec<u8> {
        [&SPKI_PREFIX[..], &self.x, &self.y].concat()
    }

    pub(crate) fn from_spki(spki: &[u8]) -> Option<Self> {
        let (x, y) = spki.strip_prefix(&SPKI_PREFIX)?.split_first_chunk()?;
        Some(Self { x: *x, y: y.try_into().ok()? })
    }

    /// Encodes a `TPMS_ECC_POINT`.
    pub(crate) fn marshal(&self) -> Vec<u8> {
        [sized(&self.x), sized(&self.y)].concat()
    }
}

/// Encodes a `TPMT_PUBLIC`. `algorithms` are the symmetric algorithm and the scheme.
fn public_area(attributes: u32, policy: &[u8], algorithms: &[u16], point: &Point) -> Vec<u8> {
    let words = |words: &[u16]| words.iter().flat_map(|word| word.to_be_bytes()).collect();
    [
        words(&[ECC, SHA256]),
        attributes.to_be_bytes().to_vec(),
        sized(policy),
        words(algorithms),
        words(&[NIST_P256, NULL]),
        point.marshal(),
    ]
    .concat()
}

fn attestation_key(point: &Point) -> Vec<u8> {
    public_area(ATTESTATION_ATTRIBUTES, &[], &[NULL, ECDSA, SHA256], point)
}

/// Returns template L-2 of the TCG EK Credential Profile, which yields the key of the manufacturer's certificate.
#[must_use]
pub fn endorsement_key_template() -> Vec<u8> {
    let algorithms = [AES, 128, CFB, NULL];
    public_area(ENDORSEMENT_ATTRIBUTES, &ENDORSEMENT_POLICY, &algorithms, &Point::default())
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
    pub endorsement: Point,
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
        for point in [&self.endorsement, &self.attestation] {
            writer.fixed(&point.x).fixed(&point.y);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let endorsement = Point { x: reader.fixed()?, y: reader.fixed()? };
        Ok(Self { endorsement, attestation: Point { x: reader.fixed()?, y: reader.fixed()? } })
    }
}
