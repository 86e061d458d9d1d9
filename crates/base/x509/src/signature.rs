//! Signature algorithms.

use casemate_crypto::{Hash, digest, rsa, verify_spki};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{self as oid, Oid};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Which signature algorithms are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithms {
    /// Exactly those of release 0.2, for decisions that its replicas must reproduce.
    Basic,
    /// Also P-521, ECDSA with SHA-512, RSA-PSS keys, and RSA-PSS with any salt length.
    All,
}

pub(crate) fn verify_certificate(
    certificate: &X509Certificate<'_>,
    key: &SubjectPublicKeyInfo<'_>,
    algorithms: Algorithms,
) -> bool {
    certificate.verify_signature(Some(key)).is_ok()
        || algorithms == Algorithms::All && verify_additional(certificate, key).is_some()
}

/// Verifies the algorithms that `x509-parser` lacks.
fn verify_additional(
    certificate: &X509Certificate<'_>,
    key: &SubjectPublicKeyInfo<'_>,
) -> Option<()> {
    let signed = certificate.tbs_certificate.as_ref();
    let signature = certificate.signature_value.as_ref();
    let algorithm = &certificate.signature_algorithm;
    if algorithm.algorithm == oid::OID_PKCS1_RSASSAPSS {
        let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
        let hashes =
            [oid::OID_NIST_HASH_SHA256, oid::OID_NIST_HASH_SHA384, oid::OID_NIST_HASH_SHA512];
        let pss = rsa::Pss {
            hash: sha2(&hashes, parameters.hash_algorithm_oid())?,
            mgf: sha2(&hashes, &parameters.mask_gen_algorithm().ok()?.hash)?,
            salt_bytes: parameters.salt_length().try_into().ok()?,
        };
        let digest = digest::hash(pss.hash, signed);
        return rsa_key(key)?.verify_pss(pss, digest.as_ref(), signature).ok();
    }
    if key.algorithm.algorithm != oid::OID_KEY_TYPE_EC_PUBLIC_KEY {
        return None;
    }
    let ecdsa = [
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ECDSA_WITH_SHA512,
    ];
    verify_spki(key.raw, sha2(&ecdsa, &algorithm.algorithm)?, signed, signature).ok()
}

/// Looks an identifier up among those for SHA-256, SHA-384 and SHA-512.
fn sha2(known: &[Oid<'_>; 3], wanted: &Oid<'_>) -> Option<Hash> {
    let mut hashes = known.iter().zip([Hash::Sha256, Hash::Sha384, Hash::Sha512]);
    hashes.find_map(|(known, hash)| (known == wanted).then_some(hash))
}

fn rsa_key(key: &SubjectPublicKeyInfo<'_>) -> Option<rsa::PublicKey> {
    if ![oid::OID_PKCS1_RSAENCRYPTION, oid::OID_PKCS1_RSASSAPSS].contains(&key.algorithm.algorithm)
    {
        return None;
    }
    let (_, key) = RSAPublicKey::from_der(key.subject_public_key.as_ref()).ok()?;
    let modulus = key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus);
    rsa::PublicKey::new(modulus, key.exponent).ok().filter(|_| modulus.len() >= 2048 / 8)
}

pub(crate) fn verify_message(
    key: &SubjectPublicKeyInfo<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: Algorithms,
) -> bool {
    let hash = Hash::Sha256;
    let with_either_padding = |key: rsa::PublicKey| {
        let digest = digest::sha256(&[message]);
        let pss = rsa::Pss { hash, mgf: hash, salt_bytes: digest.len() };
        key.verify_pss(pss, &digest, signature).is_ok()
            || key.verify_pkcs1(hash, &digest, signature).is_ok()
    };
    verify_spki(key.raw, hash, message, signature).is_ok()
        || algorithms == Algorithms::All && rsa_key(key).is_some_and(with_either_padding)
}
