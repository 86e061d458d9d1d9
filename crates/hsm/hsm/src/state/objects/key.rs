//! Unsealed ("open") keys in the cryptographic library's types, and their bounded cache.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use casemate_crypto::{Secret, aes, ec, ed25519, ml_dsa, ml_kem, rsa, x25519};
use casemate_protocol::identity::ObjectId;
use casemate_protocol::objects::{MlDsaParameterSet, MlKemParameterSet};
use casemate_protocol::{AttributeType, Error, KeyType, ObjectClass};

use super::curve::ec_curve;
use super::material::{octet_string, point_of, read_number};
use super::object::{Header, Object};
use super::public_key;
use crate::limits;

/// The DER that precedes an Ed25519 key in its SubjectPublicKeyInfo (RFC 8410 §4).
pub(crate) const ED25519_SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// An unsealed key, ready for use.
pub(crate) enum OpenKey {
    Aes(Box<aes::Key>),
    Secret(Secret),
    Rsa(rsa::PrivateKey),
    RsaPublic(rsa::PublicKey),
    Ec(ec::PrivateKey),
    EcPublic(ec::PublicKey),
    Ed25519(ed25519::PrivateKey),
    Ed25519Public([u8; 32]),
    X25519(x25519::PrivateKey),
    X25519Public,
    MlDsa(ml_dsa::PrivateKey),
    MlDsaPublic(ml_dsa::PublicKey),
    MlKem(ml_kem::PrivateKey),
    MlKemPublic(ml_kem::PublicKey),
    /// A data object or certificate.
    None,
}

pub(crate) fn ml_dsa_set(header: &Header) -> Result<ml_dsa::ParameterSet, Error> {
    let number = read_number(header, AttributeType::ParameterSet)?;
    match MlDsaParameterSet::from_number(number) {
        Some(MlDsaParameterSet::MlDsa44) => Ok(ml_dsa::ParameterSet::MlDsa44),
        Some(MlDsaParameterSet::MlDsa65) => Ok(ml_dsa::ParameterSet::MlDsa65),
        Some(MlDsaParameterSet::MlDsa87) => Ok(ml_dsa::ParameterSet::MlDsa87),
        None => Err(Error::AttributeValueInvalid(AttributeType::ParameterSet.number())),
    }
}

pub(crate) fn ml_kem_set(header: &Header) -> Result<ml_kem::ParameterSet, Error> {
    let number = read_number(header, AttributeType::ParameterSet)?;
    match MlKemParameterSet::from_number(number) {
        Some(MlKemParameterSet::MlKem512) => Ok(ml_kem::ParameterSet::MlKem512),
        Some(MlKemParameterSet::MlKem768) => Ok(ml_kem::ParameterSet::MlKem768),
        Some(MlKemParameterSet::MlKem1024) => Ok(ml_kem::ParameterSet::MlKem1024),
        None => Err(Error::AttributeValueInvalid(AttributeType::ParameterSet.number())),
    }
}

fn fixed_32(bytes: &[u8]) -> Result<&[u8; 32], Error> {
    bytes.try_into().map_err(|_error: std::array::TryFromSliceError| Error::KeySizeRange)
}

/// Maps a library error about key material to a protocol error.
pub(crate) fn key_error(error: casemate_crypto::Error) -> Error {
    match error {
        casemate_crypto::Error::KeyLength => Error::KeySizeRange,
        casemate_crypto::Error::PublicKeyInvalid => Error::PublicKeyInvalid,
        casemate_crypto::Error::SelfTest(_)
        | casemate_crypto::Error::Integrity
        | casemate_crypto::Error::Pairwise => Error::SelfTestFailed,
        casemate_crypto::Error::Library => Error::Internal,
        casemate_crypto::Error::KeyInvalid
        | casemate_crypto::Error::DataLength
        | casemate_crypto::Error::DataInvalid
        | casemate_crypto::Error::Parameter
        | casemate_crypto::Error::Decryption
        | casemate_crypto::Error::Signature => Error::KeyWeak,
    }
}

impl OpenKey {
    /// Builds a key from its header and material. The material is the raw bytes of a secret key, Ed25519 seed or X25519
    /// key; one prime or PKCS#8 for RSA; PKCS#8 for EC; and the seed or expanded key for ML-DSA and ML-KEM.
    ///
    /// # Errors
    /// [`Error::KeyWeak`] and others if they do not form a valid key.
    pub(crate) fn new(header: &Header, material: &[u8]) -> Result<Self, Error> {
        let Some(key_type) = header.key_type else { return Ok(Self::None) };
        match header.class {
            ObjectClass::SecretKey => Self::secret(key_type, material),
            ObjectClass::PrivateKey => Self::private(header, key_type, material),
            ObjectClass::PublicKey => Self::public(header, key_type),
            ObjectClass::Data | ObjectClass::Certificate => Ok(Self::None),
        }
    }

    /// Returns the `CKA_EC_POINT` that belongs to an EC or Ed25519 private key.
    pub(crate) fn ec_point(&self) -> Option<Vec<u8>> {
        if let Self::Ed25519(key) = self {
            return Some(octet_string(key.public_key()));
        }
        let Self::Ec(key) = self else { return None };
        Some(octet_string(&key.public_key().ok()?.point().ok()?))
    }

    fn secret(key_type: KeyType, material: &[u8]) -> Result<Self, Error> {
        if key_type == KeyType::Aes {
            aes::Key::new(material).map(|key| Self::Aes(Box::new(key))).map_err(key_error)
        } else {
            Ok(Self::Secret(Secret::from_slice(material)))
        }
    }

    fn private(header: &Header, key_type: KeyType, material: &[u8]) -> Result<Self, Error> {
        let made =
            match key_type {
                KeyType::Rsa => {
                    let modulus = header.value(AttributeType::Modulus).unwrap_or_default();
                    rsa::PrivateKey::from_short(modulus, material).map(Self::Rsa)
                }
                KeyType::Ec => {
                    // The parser would report a curve that this build lacks as a damaged key.
                    ec_curve(header)?;
                    ec::PrivateKey::from_pkcs8(material).map(Self::Ec)
                }
                KeyType::EcEdwards => {
                    Ok(Self::Ed25519(ed25519::PrivateKey::from_seed(fixed_32(material)?)))
                }
                KeyType::EcMontgomery => {
                    Ok(Self::X25519(x25519::PrivateKey::from_bytes(fixed_32(material)?)))
                }
                KeyType::MlDsa if material.len() == ml_dsa::SEED_BYTES => {
                    ml_dsa::PrivateKey::from_seed(ml_dsa_set(header)?, material).map(Self::MlDsa)
                }
                KeyType::MlDsa => ml_dsa::PrivateKey::from_expanded(ml_dsa_set(header)?, material)
                    .map(Self::MlDsa),
                KeyType::MlKem if material.len() == ml_kem::SEED_BYTES => {
                    ml_kem::PrivateKey::from_seed(ml_kem_set(header)?, material).map(Self::MlKem)
                }
                KeyType::MlKem => ml_kem::PrivateKey::from_expanded(ml_kem_set(header)?, material)
                    .map(Self::MlKem),
                KeyType::GenericSecret
                | KeyType::Des3
                | KeyType::Aes
                | KeyType::HmacSha1
                | KeyType::HmacSha224
                | KeyType::HmacSha256
                | KeyType::HmacSha384
                | KeyType::HmacSha512
                | KeyType::Hkdf => {
                    return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
                }
            };
        made.map_err(key_error)
    }

    fn public(header: &Header, key_type: KeyType) -> Result<Self, Error> {
        let value = |attribute: AttributeType| {
            header.value(attribute).ok_or_else(|| Error::TemplateIncomplete(attribute.number()))
        };

        let made = match key_type {
            KeyType::Rsa => rsa::PublicKey::new(
                value(AttributeType::Modulus)?,
                value(AttributeType::PublicExponent)?,
            )
            .map(Self::RsaPublic),
            KeyType::Ec => {
                let point = point_of(value(AttributeType::EcPoint)?);
                ec::PublicKey::from_point(ec_curve(header)?, point).map(Self::EcPublic)
            }
            KeyType::EcEdwards => {
                Ok(Self::Ed25519Public(*fixed_32(point_of(value(AttributeType::EcPoint)?))?))
            }
            KeyType::EcMontgomery => {
                fixed_32(point_of(value(AttributeType::EcPoint)?))?;
                Ok(Self::X25519Public)
            }
            KeyType::MlDsa => {
                ml_dsa::PublicKey::new(ml_dsa_set(header)?, value(AttributeType::Value)?)
                    .map(Self::MlDsaPublic)
            }
            KeyType::MlKem => {
                ml_kem::PublicKey::new(ml_kem_set(header)?, value(AttributeType::Value)?)
                    .map(Self::MlKemPublic)
            }
            KeyType::GenericSecret
            | KeyType::Des3
            | KeyType::Aes
            | KeyType::HmacSha1
            | KeyType::HmacSha224
            | KeyType::HmacSha256
            | KeyType::HmacSha384
            | KeyType::HmacSha512
            | KeyType::Hkdf => {
                return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
            }
        };
        made.map_err(key_error)
    }
}

/// Computes `CKA_PUBLIC_KEY_INFO` where the header suffices: for public keys and RSA private keys.
pub(crate) fn public_key_info(header: &Header) -> Option<Vec<u8>> {
    let key_type = header.key_type?;
    if header.class != ObjectClass::PublicKey && key_type != KeyType::Rsa {
        return None;
    }

    match OpenKey::public(header, key_type) {
        Ok(OpenKey::RsaPublic(key)) => key.to_spki().ok(),
        Ok(OpenKey::EcPublic(key)) => key.to_spki().ok(),
        Ok(OpenKey::MlDsaPublic(key)) => key.to_spki().ok(),
        Ok(OpenKey::Ed25519Public(key)) => Some([ED25519_SPKI_PREFIX, &key].concat()),
        Ok(OpenKey::X25519Public) => {
            Some(public_key::x25519(point_of(header.value(AttributeType::EcPoint)?)))
        }
        Ok(OpenKey::MlKemPublic(_)) => {
            public_key::ml_kem(ml_kem_set(header).ok()?, header.value(AttributeType::Value)?)
        }
        _ => None,
    }
}

/// This HSM's cache of unsealed keys: token keys with second-chance eviction, and session objects by id. Using a cached
/// token key takes no lock. Unsealing a key or using a session object does.
#[derive(Default)]
pub(crate) struct OpenKeys {
    token: Mutex<VecDeque<Weak<Object>>>,
    aes_token: Mutex<VecDeque<Weak<Object>>>,
    session: [Mutex<Sessions>; 16],
}

#[derive(Default)]
struct Sessions {
    objects: BTreeMap<ObjectId, Arc<Object>>,
    order: VecDeque<ObjectId>,
}

impl OpenKeys {
    /// Records that a token key was unsealed, and evicts the oldest unused keys beyond the capacity.
    pub(crate) fn opened(&self, object: &Arc<Object>, key: &OpenKey) {
        let (order, capacity) = if matches!(key, OpenKey::Aes(_)) {
            (&self.aes_token, limits::OPEN_AES_KEYS_MAX)
        } else {
            (&self.token, limits::OPEN_KEYS_MAX)
        };

        let mut order = order.lock().unwrap_or_else(PoisonError::into_inner);
        order.push_back(Arc::downgrade(object));

        let mut passes = order.len();
        while order.len() > capacity && passes > 0 {
            passes = passes.saturating_sub(1);
            let Some(oldest) = order.pop_front() else { break };
            if let Some(kept) = oldest.upgrade().filter(|object| !object.close_unless_used()) {
                order.push_back(Arc::downgrade(&kept));
            }
        }
    }

    fn shard(&self, id: ObjectId) -> &Mutex<Sessions> {
        let [.., last] = *id.as_bytes();
        #[expect(clippy::indexing_slicing, reason = "four bits choose one of sixteen")]
        &self.session[usize::from(last & 15)]
    }

    /// Returns a cached session object, but only if the whole sealed blob is identical.
    pub(crate) fn session(&self, id: ObjectId, bytes: &[u8]) -> Option<Arc<Object>> {
        let sessions = self.shard(id).lock().unwrap_or_else(PoisonError::into_inner);
        sessions.objects.get(&id).filter(|object| object.bytes() == bytes).map(Arc::clone)
    }

    /// Wipes the session keys that were not used since the previous call, because an HSM does not
    /// learn that a client has dropped a key. A key that has encrypted with AES-GCM stays in its
    /// sealed form, so that its invocation count is not lost.
    pub(crate) fn close_idle_sessions(&self) {
        for shard in &self.session {
            let mut sessions = shard.lock().unwrap_or_else(PoisonError::into_inner);
            let Sessions { objects, order } = &mut *sessions;
            objects.retain(|_, object| !object.close_unless_used() || object.gcm_count().get() > 0);
            if order.len() > objects.len() {
                order.retain(|id| objects.contains_key(id));
            }
        }
    }

    /// Caches an unsealed session object.
    pub(crate) fn keep_session(&self, id: ObjectId, object: Arc<Object>) {
        let mut sessions = self.shard(id).lock().unwrap_or_else(PoisonError::into_inner);
        if sessions.objects.insert(id, object).is_none() {
            sessions.order.push_back(id);
        }
        if sessions.order.len() > limits::OPEN_SESSION_OBJECTS_MAX / 16
            && let Some(oldest) = sessions.order.pop_front()
        {
            sessions.objects.remove(&oldest);
        }
    }
}
