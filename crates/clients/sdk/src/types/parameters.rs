//! The parameters of mechanisms (PKCS#11 3.2 §6).

use casemate_protocol::messages::{self as wire, Parameter};

use super::buffer::Buffer;
use super::object::Object;
use crate::{Hash, MechanismType};

/// The parameters of a [`Mechanism`](crate::Mechanism).
#[derive(Clone)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are named as in the algorithms' standards")]
pub enum Parameters {
    /// No parameters, or the mechanism's defaults.
    None,
    /// The IV of CBC or of AES key wrap.
    Iv(Vec<u8>),
    /// AES-CTR: the first counter block, whose low `bits` are incremented.
    Counter { bits: u64, block: [u8; 16] },
    /// AES-GCM. With an empty `iv`, the HSM generates one for encryption.
    Gcm { iv: Vec<u8>, aad: Vec<u8>, tag_bits: u64 },
    /// RSA-OAEP.
    Oaep(Oaep),
    /// RSA-PSS.
    Pss { hash: Hash, mgf: Hash, salt_len: u64 },
    /// Key wrap under a temporary AES key, which is wrapped with RSA-OAEP.
    RsaAes { aes_bits: u64, oaep: Oaep },
    /// ECDH. The peer's `public_key` is a point, raw or in a DER OCTET STRING.
    Ecdh { kdf: EcdhKdf, shared_data: Vec<u8>, public_key: Vec<u8> },
    /// Ed25519ph with `prehash`, otherwise Ed25519ctx if there is a context.
    Eddsa { prehash: bool, context: Vec<u8> },
    /// ML-DSA.
    MlDsa { hedge: Hedge, context: Vec<u8> },
    /// The length of a truncated MAC in bytes.
    MacLength(u64),
    /// HKDF (RFC 5869).
    Hkdf { extract: bool, expand: bool, hash: Hash, salt: Salt, info: Vec<u8> },
    /// PBKDF2 with HMAC.
    Pbkdf2 { hash: Hash, salt: Vec<u8>, iterations: u64, password: Buffer },
    /// SP 800-108 in counter mode. The `prf` is an HMAC or AES-CMAC over the concatenated `fields`.
    CounterKdf { prf: MechanismType, fields: Vec<KdfField> },
    /// The data of a simple derivation.
    Data(Vec<u8>),
    /// Derivation by AES-CBC encryption of `data`.
    CbcData { iv: [u8; 16], data: Vec<u8> },
    /// See [`Mechanism::envelope`](crate::Mechanism::envelope).
    Envelope { aad: Vec<u8> },
    /// The second key of a concatenation.
    Key(Object),
}

/// RSA-OAEP parameters.
#[derive(Clone, Debug)]
pub struct Oaep {
    /// The hash of the label.
    pub hash: Hash,
    /// The hash of MGF1.
    pub mgf: Hash,
    /// The label, usually empty.
    pub label: Vec<u8>,
}

/// How an ECDH shared secret becomes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EcdhKdf {
    /// The raw shared secret.
    None,
    /// ANSI X9.63.
    X963(Hash),
    /// The one-step KDF of SP 800-56C.
    OneStep(Hash),
}

/// Whether an ML-DSA signature is randomized; the values are `CKH_*` numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hedge {
    /// Randomized if possible.
    Preferred = 0,
    /// Randomized.
    Required = 1,
    /// Not randomized. The HSM accepts this only for verification.
    Deterministic = 2,
}

/// The salt of HKDF.
#[derive(Clone)]
pub enum Salt {
    /// No salt.
    None,
    /// The given bytes.
    Data(Vec<u8>),
    /// The value of a key.
    Key(Object),
}

/// One field of the PRF input of SP 800-108.
#[derive(Clone)]
#[non_exhaustive]
#[expect(missing_docs, reason = "`bits` and `little_endian` describe the integer's encoding")]
pub enum KdfField {
    /// The iteration counter.
    Counter { bits: u64, little_endian: bool },
    /// The output length, rounded up to the PRF's block size if `whole_blocks` is set.
    OutputLength { bits: u64, little_endian: bool, whole_blocks: bool },
    /// A label, separator or context.
    Bytes(Vec<u8>),
}

impl Parameters {
    pub(crate) fn into_wire(self) -> Option<Parameter> {
        Some(match self {
            Self::None => return None,
            Self::Iv(iv) => Parameter::Iv(iv),
            Self::Counter { bits, block } => {
                Parameter::Counter(wire::Counter { bits, block: block.to_vec() })
            }
            Self::Gcm { iv, aad, tag_bits } => Parameter::Gcm(wire::Gcm { iv, aad, tag_bits }),
            Self::Oaep(oaep) => Parameter::Oaep(oaep.into_wire()),
            Self::Pss { hash, mgf, salt_len: salt_bytes } => {
                Parameter::Pss(wire::Pss { hash: hash.number(), mgf: mgf.number(), salt_bytes })
            }
            Self::RsaAes { aes_bits, oaep } => {
                Parameter::RsaAes(wire::RsaAes { aes_bits, oaep: Some(oaep.into_wire()) })
            }
            Self::Ecdh { kdf, shared_data: shared, public_key: public } => {
                Parameter::Ecdh(wire::Ecdh { kdf: kdf.number(), shared, public })
            }
            Self::Eddsa { prehash, context } => {
                Parameter::Eddsa(wire::Eddsa { prehashed: prehash, context })
            }
            Self::MlDsa { hedge, context } => {
                Parameter::MlDsa(wire::MlDsa { hedge: hedge as u64, context })
            }
            Self::MacLength(length) => Parameter::MacLength(length),
            Self::Hkdf { extract, expand, hash, salt, info } => {
                let (salt, salt_key) = match salt {
                    Salt::None => (Vec::new(), None),
                    Salt::Data(salt) => (salt, None),
                    Salt::Key(key) => (Vec::new(), Some(key.to_wire())),
                };
                let hash = hash.number();
                Parameter::Hkdf(wire::Hkdf { extract, expand, hash, salt, salt_key, info })
            }
            Self::Pbkdf2 { hash, salt, iterations, password } => {
                let (hash, password) = (hash.number(), password.to_vec());
                Parameter::Pbkdf2(wire::Pbkdf2 { hash, salt, iterations, password })
            }
            Self::CounterKdf { prf, fields } => {
                let fields = fields.into_iter().map(KdfField::into_wire).collect();
                Parameter::CounterKdf(wire::CounterKdf { prf: prf.number(), fields })
            }
            Self::Data(data) => Parameter::Data(data),
            Self::CbcData { iv, data } => {
                Parameter::CbcData(wire::CbcData { iv: iv.to_vec(), data })
            }
            Self::Envelope { aad } => {
                Parameter::Envelope(wire::Envelope { aad, ..wire::Envelope::default() })
            }
            Self::Key(key) => Parameter::Key(key.to_wire()),
        })
    }
}

impl Oaep {
    fn into_wire(self) -> wire::Oaep {
        wire::Oaep { hash: self.hash.number(), mgf: self.mgf.number(), label: self.label }
    }
}

impl EcdhKdf {
    /// Looks up a `CKD_*` number.
    #[must_use]
    pub fn from_number(number: u64) -> Option<Self> {
        let hashed = Hash::ALL.into_iter().flat_map(|hash| [Self::X963(hash), Self::OneStep(hash)]);
        hashed.chain([Self::None]).find(|kdf| kdf.number() == number)
    }

    const fn number(self) -> u64 {
        let (Self::X963(hash) | Self::OneStep(hash)) = self else { return 1 };
        let (x963, one_step) = match hash {
            Hash::Sha1 => (2, 14),
            Hash::Sha224 => (5, 15),
            Hash::Sha256 => (6, 16),
            Hash::Sha384 => (7, 17),
            Hash::Sha512 => (8, 18),
            Hash::Sha3_224 => (10, 19),
            Hash::Sha3_256 => (11, 20),
            Hash::Sha3_384 => (12, 21),
            Hash::Sha3_512 => (13, 22),
        };
        if matches!(self, Self::X963(_)) { x963 } else { one_step }
    }
}

impl KdfField {
    fn into_wire(self) -> wire::CounterKdfField {
        let empty = wire::CounterKdfField::default();
        match self {
            Self::Counter { bits: width_bits, little_endian } => {
                wire::CounterKdfField { kind: 1, width_bits, little_endian, ..empty }
            }
            Self::OutputLength { bits: width_bits, little_endian, whole_blocks } => {
                let length_method = if whole_blocks { 2 } else { 1 };
                wire::CounterKdfField { kind: 3, width_bits, little_endian, length_method, ..empty }
            }
            Self::Bytes(bytes) => wire::CounterKdfField { kind: 4, bytes, ..empty },
        }
    }
}
