//! The endorsement keys that TPM makers certify (TCG EK Credential Profile, "Default EK Templates").

use casemate_crypto::{Hash, digest};
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::tpm::{NULL, SHA256};

use super::keys::{ECC, NIST_P256, SPKI_PREFIX, sized, words};

/// `TPM_ALG_SHA384`.
pub const SHA384: u16 = 0x000c;
const RSA: u16 = 0x0001;
const NIST_P384: u16 = 0x0004;
const AES: u16 = 0x0006;
const CFB: u16 = 0x0043;

/// `fixedTPM`, `fixedParent`, `sensitiveDataOrigin`, `adminWithPolicy`, `restricted` and `decrypt`.
const ATTRIBUTES: u32 = 0x0003_00b2;
const USER_WITH_AUTH: u32 = 0x40;

/// `TPM2_PolicySecret(TPM_RH_ENDORSEMENT)` with SHA-256.
const POLICY_A: [u8; 32] = [
    0x83, 0x71, 0x97, 0x67, 0x44, 0x84, 0xb3, 0xf8, 0x1a, 0x90, 0xcc, 0x8d, 0x46, 0xa5, 0xd7, 0x24,
    0xfd, 0x52, 0xd7, 0x6e, 0x06, 0x52, 0x0b, 0x64, 0xf2, 0xa1, 0xda, 0x1b, 0x33, 0x14, 0x69, 0xaa,
];
/// The arguments of the `TPM2_PolicyOR` that guards the P-384 key: the profile's policies A and C with SHA-384.
pub const P384_POLICY_BRANCHES: [[u8; 48]; 2] = [
    [
        0x8b, 0xbf, 0x22, 0x66, 0x53, 0x7c, 0x17, 0x1c, 0xb5, 0x6e, 0x40, 0x3c, 0x4d, 0xc1, 0xd4,
        0xb6, 0x4f, 0x43, 0x26, 0x11, 0xdc, 0x38, 0x6e, 0x6f, 0x53, 0x20, 0x50, 0xc3, 0x27, 0x8c,
        0x93, 0x0e, 0x14, 0x3e, 0x8b, 0xb1, 0x13, 0x38, 0x24, 0xcc, 0xb4, 0x31, 0x05, 0x38, 0x71,
        0xc6, 0xdb, 0x53,
    ],
    [
        0xd6, 0x03, 0x2c, 0xe6, 0x1f, 0x2f, 0xb3, 0xc2, 0x40, 0xeb, 0x3c, 0xf6, 0xa3, 0x32, 0x37,
        0xef, 0x2b, 0x6a, 0x16, 0xf4, 0x29, 0x3c, 0x22, 0xb4, 0x55, 0xe2, 0x61, 0xcf, 0xfd, 0x21,
        0x7a, 0xd5, 0xb4, 0x94, 0x7c, 0x2d, 0x73, 0xe6, 0x30, 0x05, 0xee, 0xd2, 0xdc, 0x2b, 0x35,
        0x93, 0xd1, 0x65,
    ],
];
const POLICY_OR: u32 = 0x171;

/// A P-384 `SubjectPublicKeyInfo` up to its coordinates.
const P384_SPKI_PREFIX: [u8; 24] = [
    0x30, 0x76, 0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b,
    0x81, 0x04, 0x00, 0x22, 0x03, 0x62, 0x00, 0x04,
];
/// An RSA-2048 `SubjectPublicKeyInfo` up to its modulus, and the exponent 65,537 that follows it.
const RSA_SPKI_PREFIX: [u8; 33] = [
    0x30, 0x82, 0x01, 0x22, 0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01,
    0x01, 0x05, 0x00, 0x03, 0x82, 0x01, 0x0f, 0x00, 0x30, 0x82, 0x01, 0x0a, 0x02, 0x82, 0x01, 0x01,
    0x00,
];
const RSA_SPKI_SUFFIX: [u8; 5] = [0x02, 0x03, 0x01, 0x00, 0x01];

/// The algorithm of an endorsement key. A TPM derives one key for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// Template L-2, which a host offers first.
    P256,
    /// Template L-1.
    Rsa2048,
    /// Template H-3.
    P384,
}

impl KeyType {
    /// Every type.
    pub const ALL: [Self; 3] = [Self::P256, Self::Rsa2048, Self::P384];

    /// Returns the template that yields the key of the maker's certificate.
    #[must_use]
    pub fn template(self) -> Vec<u8> {
        let unique = match self {
            Self::P256 => sized(&[0; 32]).repeat(2),
            Self::Rsa2048 => sized(&[0; 256]),
            Self::P384 => sized(&[]).repeat(2),
        };
        [self.parameters(), unique].concat()
    }

    /// Encodes a `TPMT_PUBLIC` up to the public key.
    fn parameters(self) -> Vec<u8> {
        let low_range = |algorithm, key: &[u16]| {
            let head = [words(&[algorithm, SHA256]), ATTRIBUTES.to_be_bytes().to_vec()].concat();
            [head, sized(&POLICY_A), words(&[AES, 128, CFB, NULL]), words(key)].concat()
        };
        match self {
            Self::P256 => low_range(ECC, &[NIST_P256, NULL]),
            // The exponent 0 stands for 65,537.
            Self::Rsa2048 => low_range(RSA, &[2048, 0, 0]),
            Self::P384 => {
                let branches = P384_POLICY_BRANCHES.as_flattened();
                let policy = [&[0; 48][..], &POLICY_OR.to_be_bytes(), branches].concat();
                [
                    words(&[ECC, SHA384]),
                    (ATTRIBUTES | USER_WITH_AUTH).to_be_bytes().to_vec(),
                    sized(digest::hash(Hash::Sha384, &policy).as_ref()),
                    words(&[AES, 256, CFB, NULL, NIST_P384, NULL]),
                ]
                .concat()
            }
        }
    }

    /// Returns the hash and the bits of the AES key that protect a credential.
    pub(super) const fn protection(self) -> (Hash, usize) {
        match self {
            Self::P256 | Self::Rsa2048 => (Hash::Sha256, 128),
            Self::P384 => (Hash::Sha384, 256),
        }
    }

    /// Returns how many numbers a public key has, and the bytes of each.
    pub(super) const fn shape(self) -> (usize, usize) {
        match self {
            Self::P256 => (2, 32),
            Self::Rsa2048 => (1, 256),
            Self::P384 => (2, 48),
        }
    }

    const fn spki_frame(self) -> (&'static [u8], &'static [u8]) {
        match self {
            Self::P256 => (&SPKI_PREFIX, &[]),
            Self::Rsa2048 => (&RSA_SPKI_PREFIX, &RSA_SPKI_SUFFIX),
            Self::P384 => (&P384_SPKI_PREFIX, &[]),
        }
    }
}

/// The public half of an endorsement key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndorsementKey {
    key_type: KeyType,
    /// The modulus, or both coordinates, big-endian and of the full length.
    numbers: Vec<u8>,
}

impl EndorsementKey {
    fn new(key_type: KeyType, numbers: Vec<u8>) -> Option<Self> {
        let (count, bytes) = key_type.shape();
        (numbers.len() == count * bytes).then_some(Self { key_type, numbers })
    }

    /// Reads the `TPMT_PUBLIC` of a key from one of the templates.
    #[must_use]
    pub fn from_public_area(area: &[u8]) -> Option<Self> {
        KeyType::ALL.into_iter().find_map(|key_type| {
            let unique = area.strip_prefix(key_type.parameters().as_slice())?;
            let mut reader = casemate_protocol::tpm::Reader::new(unique);
            let (count, bytes) = key_type.shape();
            let numbers = (0..count).map(|_| reader.sized().filter(|it| it.len() == bytes));
            Self::new(key_type, numbers.collect::<Option<Vec<_>>>()?.concat())
        })
    }

    pub(crate) fn from_spki(spki: &[u8]) -> Option<Self> {
        KeyType::ALL.into_iter().find_map(|key_type| {
            let (prefix, suffix) = key_type.spki_frame();
            Self::new(key_type, spki.strip_prefix(prefix)?.strip_suffix(suffix)?.to_vec())
        })
    }

    /// Returns the algorithm.
    #[must_use]
    pub const fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// Returns the SHA-256 of the `SubjectPublicKeyInfo`, by which a list names a host.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        digest::sha256(&[&self.spki()])
    }

    pub(super) fn numbers(&self) -> &[u8] {
        &self.numbers
    }

    pub(super) fn spki(&self) -> Vec<u8> {
        let (prefix, suffix) = self.key_type.spki_frame();
        [prefix, &self.numbers, suffix].concat()
    }

    /// The type is not encoded here: the message's first byte states it.
    pub(super) fn encode(&self, writer: &mut Writer) {
        for part in self.numbers.as_chunks::<32>().0 {
            writer.fixed(part);
        }
    }

    pub(super) fn decode(
        key_type: KeyType,
        reader: &mut Reader<'_>,
    ) -> Result<Self, CanonicalError> {
        let (count, bytes) = key_type.shape();
        let parts = (0..count * bytes / 32).map(|_| reader.fixed::<32>());
        Ok(Self { key_type, numbers: parts.collect::<Result<Vec<_>, _>>()?.concat() })
    }
}
