//! `TPM2_MakeCredential` in software (TPM 2.0 Library, Part 1, "Credential Protection").

use casemate_crypto::{Hash, Secret, aes, ec, hmac, kdf, rsa};
use casemate_protocol::canonical::Writer;

use super::endorsement::KeyType;
use super::keys::{HostKeys, sized};
use crate::challenge::ChallengeSecret;
use crate::refusal::Refusal;

const LABEL: &[u8] = b"IDENTITY\0";

/// The arguments of `TPM2_ActivateCredential`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedCredential {
    /// The contents of the `TPM2B_ID_OBJECT`.
    pub id_object: Vec<u8>,
    /// The contents of the `TPM2B_ENCRYPTED_SECRET`.
    pub encrypted_seed: Vec<u8>,
}

fn derive(secret: &ChallengeSecret, purpose: &str, keys: &HostKeys) -> [u8; 32] {
    let mut context = Writer::default();
    keys.encode(&mut context);
    secret.derive(purpose, &context.finish())
}

/// Returns the credential for a pair of keys. Revealing it proves nothing about any other pair.
pub(crate) fn credential(secret: &ChallengeSecret, keys: &HostKeys) -> [u8; 32] {
    derive(secret, "credential", keys)
}

impl WrappedCredential {
    pub(crate) fn new(secret: &ChallengeSecret, keys: &HostKeys) -> Result<Self, Refusal> {
        Self::wrap(secret, keys).ok_or(Refusal::Malformed("endorsement key"))
    }

    /// Returns the type of the endorsement key that it was made for, which the seed's length tells.
    #[must_use]
    pub fn key_type(&self) -> Option<KeyType> {
        KeyType::ALL.into_iter().find(|key_type| {
            let expected = match key_type.shape() {
                (1, modulus) => modulus,
                (_, coordinate) => 2 * (2 + coordinate),
            };
            self.encrypted_seed.len() == expected
        })
    }

    fn wrap(secret: &ChallengeSecret, keys: &HostKeys) -> Option<Self> {
        let key_type = keys.endorsement.key_type();
        let (seed, encrypted_seed) = match key_type {
            KeyType::P256 => agree_on_seed(secret, keys, ec::Curve::P256)?,
            KeyType::P384 => agree_on_seed(secret, keys, ec::Curve::P384)?,
            KeyType::Rsa2048 => encrypt_seed(secret, keys)?,
        };
        let ((hash, cipher_bits), name) = (key_type.protection(), keys.attestation_name());
        let cipher = kdf_a(hash, &seed, b"STORAGE", &name, cipher_bits)?;
        let cipher = aes::Key::new(cipher.expose()).ok()?;
        let encrypted = encrypt_cfb(&cipher, &sized(&credential(secret, keys)));
        let integrity = kdf_a(hash, &seed, b"INTEGRITY", &[], 8 * hash.output_bytes())?;
        let tag = hmac::sign(hash, integrity.expose(), &[&encrypted, &name]);
        Some(Self { id_object: [sized(tag.as_ref()), encrypted].concat(), encrypted_seed })
    }
}

/// Returns a seed, and the ephemeral point from which the TPM computes it by ECDH and `KDFe`.
fn agree_on_seed(
    secret: &ChallengeSecret,
    keys: &HostKeys,
    curve: ec::Curve,
) -> Option<(Secret, Vec<u8>)> {
    let (bytes, (hash, _)) = (curve.field_bytes(), keys.endorsement.key_type().protection());
    // One P-256 scalar in 2^32 exceeds the group's order.
    let ephemeral = ["ephemeral key", "second ephemeral key"].iter().find_map(|purpose| {
        let halves =
            [*purpose, &format!("{purpose}, continued")].map(|it| derive(secret, it, keys));
        ec::PrivateKey::from_scalar(curve, halves.as_flattened().get(..bytes)?).ok()
    })?;
    let spki = ephemeral.public_key().ok()?.to_spki().ok()?;
    let (x, y) = spki.get(spki.len().checked_sub(2 * bytes)?..)?.split_at(bytes);
    let endorsement = ec::PublicKey::from_spki(&keys.endorsement.spki()).ok()?;
    let shared = ephemeral.agree(&endorsement).ok()?;
    let parties = [LABEL, x, keys.endorsement.numbers().get(..bytes)?].concat();
    let seed = kdf::one_step(hash, shared.expose(), &parties, hash.output_bytes());
    Some((seed, [sized(x), sized(y)].concat()))
}

/// Returns a seed, and its encryption by RSA-OAEP.
fn encrypt_seed(secret: &ChallengeSecret, keys: &HostKeys) -> Option<(Secret, Vec<u8>)> {
    let seed = Secret::from_slice(&derive(secret, "seed", keys));
    let key = rsa::PublicKey::new(keys.endorsement.numbers(), rsa::PUBLIC_EXPONENT).ok()?;
    let oaep = rsa::Oaep { hash: Hash::Sha256, mgf: Hash::Sha256, label: LABEL };
    let encrypted = key.encrypt_oaep(oaep, seed.expose()).ok()?;
    Some((seed, encrypted))
}

/// `KDFa`.
fn kdf_a(hash: Hash, seed: &Secret, label: &[u8], context: &[u8], bits: usize) -> Option<Secret> {
    let context = [context, &u32::try_from(bits).ok()?.to_be_bytes()].concat();
    let mut key = vec![0; bits / 8];
    kdf::counter_hmac(hash, seed.expose(), label, &context, &mut key);
    Some(Secret::from_vec(key))
}

/// AES in CFB mode, with an IV of zeros.
fn encrypt_cfb(key: &aes::Key, plaintext: &[u8]) -> Vec<u8> {
    let mut ciphertext = Vec::new();
    let mut feedback = [0; aes::BLOCK_BYTES];
    for block in plaintext.chunks(aes::BLOCK_BYTES) {
        feedback = key.encrypt_block(&feedback);
        for (stream, byte) in feedback.iter_mut().zip(block) {
            *stream ^= byte;
            ciphertext.push(*stream);
        }
    }
    ciphertext
}
