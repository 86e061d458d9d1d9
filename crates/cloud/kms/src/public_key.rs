//! Operations that need only a public key, and therefore no HSM.
#![warn(clippy::wildcard_enum_match_arm)]

use casemate_aws_wire::{Error, Result};
use casemate_crypto::{Secret, ec, ed25519, ml_dsa, ml_kem, rsa};
use casemate_sdk::{KeyPairSpec, MlDsaParameterSet, MlKemParameterSet};
use der::Decode;
use der::asn1::{AnyRef, BitStringRef, UintRef};

use crate::model::algorithms::{Algorithm, MessageType, Scheme, Spec};

fn two_elements(sequence: &[u8]) -> Option<[AnyRef<'_>; 2]> {
    Vec::<AnyRef<'_>>::from_der(sequence).ok()?.try_into().ok()
}

/// The `subjectPublicKey` bits.
fn key_bits(spki: &[u8]) -> Option<&[u8]> {
    let [_algorithm, bits] = two_elements(spki)?;
    bits.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()
}

fn rsa_key(spki: &[u8]) -> Option<rsa::PublicKey> {
    let (modulus, exponent) = rsa::PublicKey::numbers_from_spki(spki).ok()?;
    rsa::PublicKey::new(&modulus, &exponent).ok()
}

fn malformed() -> Error {
    Error::internal("a stored public key is malformed")
}

pub(crate) fn encrypt(spki: &[u8], algorithm: Algorithm, plaintext: &[u8]) -> Result<Vec<u8>> {
    let Some(Scheme::Oaep(hash)) = algorithm.scheme() else {
        return Err(Error::internal(format!("{algorithm} does not encrypt with a public key")));
    };
    let key = rsa_key(spki).ok_or_else(malformed)?;
    key.encrypt_oaep(rsa::Oaep { hash, mgf: hash, label: &[] }, plaintext)
        .map_err(Error::internal)
}

/// Returns the ciphertext and the shared secret.
pub(crate) fn encapsulate(spki: &[u8], spec: Spec) -> Result<(Vec<u8>, Secret)> {
    let Some(KeyPairSpec::MlKem(set)) = spec.pair() else {
        return Err(Error::internal(format!("{spec} keys do not encapsulate")));
    };
    let set = match set {
        MlKemParameterSet::MlKem512 => ml_kem::ParameterSet::MlKem512,
        MlKemParameterSet::MlKem768 => ml_kem::ParameterSet::MlKem768,
        MlKemParameterSet::MlKem1024 => ml_kem::ParameterSet::MlKem1024,
    };
    let key = ml_kem::PublicKey::new(set, key_bits(spki).ok_or_else(malformed)?);
    key.and_then(|key| key.encapsulate()).map_err(Error::internal)
}

/// Extracts the point from the `peer`'s SubjectPublicKeyInfo, if it is on the same curve as `own`.
pub(crate) fn peer_point(own: &[u8], peer: &[u8]) -> Option<Vec<u8>> {
    let own = ec::PublicKey::from_spki(own).ok()?;
    let peer = ec::PublicKey::from_spki(peer).ok()?;
    peer.point().ok().filter(|_| own.curve() == peer.curve())
}

/// Verifies a signature, and returns `None` if it is invalid. `input` is the digest if the
/// algorithm signs one, and otherwise the message.
pub(crate) fn verify(
    spki: &[u8],
    spec: Spec,
    algorithm: Algorithm,
    message_type: MessageType,
    input: &[u8],
    signature: &[u8],
) -> Option<()> {
    let verify_ed25519 =
        |scheme| ed25519::verify(key_bits(spki)?.try_into().ok()?, scheme, input, signature).ok();
    match algorithm.scheme()? {
        Scheme::Pkcs1(hash) => rsa_key(spki)?.verify_pkcs1(hash, input, signature).ok(),
        Scheme::Pss(hash) => {
            let pss = rsa::Pss { hash, mgf: hash, salt_bytes: input.len() };
            rsa_key(spki)?.verify_pss(pss, input, signature).ok()
        }
        Scheme::Ecdsa(_) => {
            // Convert from DER to the concatenation of r and s, each padded to the curve's size.
            let mut raw = Vec::new();
            let bytes = spec.coordinate_bytes()?;
            for number in two_elements(signature)? {
                let number = number.decode_as::<UintRef<'_>>().ok()?;
                raw.resize(raw.len() + bytes.checked_sub(number.as_bytes().len())?, 0);
                raw.extend(number.as_bytes());
            }
            ec::PublicKey::from_spki(spki).ok()?.verify(input, &raw).ok()
        }
        Scheme::Ed25519 => verify_ed25519(ed25519::Scheme::Pure),
        Scheme::Ed25519ph => verify_ed25519(ed25519::Scheme::Prehashed(&[])),
        Scheme::MlDsa => {
            let KeyPairSpec::MlDsa(set) = spec.pair()? else { return None };
            let set = match set {
                MlDsaParameterSet::MlDsa44 => ml_dsa::ParameterSet::MlDsa44,
                MlDsaParameterSet::MlDsa65 => ml_dsa::ParameterSet::MlDsa65,
                MlDsaParameterSet::MlDsa87 => ml_dsa::ParameterSet::MlDsa87,
            };
            let key = ml_dsa::PublicKey::new(set, key_bits(spki)?).ok()?;
            match message_type {
                MessageType::ExternalMu => key.verify_mu(input, signature).ok(),
                MessageType::Raw => key.verify(&[], input, signature).ok(),
                MessageType::Digest | MessageType::PreHash => None,
            }
        }
        Scheme::Oaep(_) => None,
    }
}
