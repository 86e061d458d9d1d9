//! `TPM2_MakeCredential` in software (TPM 2.0 Library, Part 1, "Credential Protection").

use casemate_crypto::{Hash, Secret, aes, ec, hmac, kdf};
use casemate_protocol::canonical::Writer;

use super::keys::{HostKeys, Point, sized};
use crate::challenge::ChallengeSecret;
use crate::refusal::Refusal;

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

    fn wrap(secret: &ChallengeSecret, keys: &HostKeys) -> Option<Self> {
        // One scalar in 2^32 exceeds the group's order.
        let ephemeral = ["ephemeral key", "second ephemeral key"].iter().find_map(|purpose| {
            ec::PrivateKey::from_scalar(ec::Curve::P256, &derive(secret, purpose, keys)).ok()
        })?;
        let point = Point::from_spki(&ephemeral.public_key().ok()?.to_spki().ok()?)?;
        let endorsement = ec::PublicKey::from_spki(&keys.endorsement.spki()).ok()?;
        let shared = ephemeral.agree(&endorsement).ok()?;
        let parties = [&b"IDENTITY\0"[..], &point.x, &keys.endorsement.x].concat();
        let seed = kdf::one_step(Hash::Sha256, shared.expose(), &parties, 32);

        let name = keys.attestation_name();
        let cipher = aes::Key::new(kdf_a(&seed, b"STORAGE", &name, 128).expose()).ok()?;
        let encrypted = encrypt_cfb(&cipher, &sized(&credential(secret, keys)));
        let integrity = kdf_a(&seed, b"INTEGRITY", &[], 256);
        let tag = hmac::sign(Hash::Sha256, integrity.expose(), &[&encrypted, &name]);
        let id_object = [sized(tag.as_ref()), encrypted].concat();
        Some(Self { id_object, encrypted_seed: point.marshal() })
    }
}

/// `KDFa` with SHA-256.
fn kdf_a(seed: &Secret, label: &[u8], context: &[u8], bits: u16) -> Secret {
    let context = [context, &u32::from(bits).to_be_bytes()].concat();
    let mut key = vec![0; usize::from(bits / 8)];
    kdf::counter_hmac(Hash::Sha256, seed.expose(), label, &context, &mut key);
    Secret::from_vec(key)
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
