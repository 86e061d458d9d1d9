//! FIPS mode's restrictions on parameters, keys and derived keys.
//!
//! The mechanism table says which functions of an algorithm are approved; this module checks what depends on the
//! individual request. Each rule cites its source, and `docs/operate/fips.md` lists them.

use casemate_crypto::ec::Curve;
use casemate_protocol::mechanisms::{Functions, MechanismRow};
use casemate_protocol::messages::{Parameter, Pbkdf2, Pss};
use casemate_protocol::{Error, Hash, KeyType, Mechanism};

use super::parameters::hash;
use crate::state::objects::key::OpenKey;

/// Bytes of the shortest approved secret: 112 bits (SP 800-131A §1.2.2).
const SECRET_BYTES_MIN: usize = 14;

/// Bytes of the shortest salt of PBKDF2 (SP 800-132 §5.1).
const SALT_BYTES_MIN: usize = 16;

/// The fewest rounds of PBKDF2 (SP 800-132 §5.2).
const ROUNDS_MIN: u64 = 1_000;

/// Bytes of the shortest MAC (SP 800-107 §5.3.3, SP 800-38B §A.2).
const MAC_BYTES_MIN: u64 = 4;

/// NIST's arc of hash functions, 2.16.840.1.101.3.4.2. Its members 1 to 12 are SHA-2, SHA-3 and SHAKE.
const NIST_HASHES: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";
const MD5_BYTES: usize = 16;
const SHA_1_BYTES: usize = 20;

/// Refuses to sign what is recognizably the digest of an unapproved hash function (SP 800-131A §9).
#[expect(clippy::wildcard_enum_match_arm, reason = "the others must name their hash function")]
pub(super) fn signed_data(row: &MechanismRow, data: &[u8]) -> Result<(), Error> {
    let mechanism = row.mechanism;
    let approved = match mechanism {
        Mechanism::Ecdsa => !matches!(data.len(), MD5_BYTES | SHA_1_BYTES),
        Mechanism::RsaPkcs => match digest_info_hash(data) {
            Some(oid) => matches!(oid.strip_prefix(NIST_HASHES), Some([1..=12])),
            // TLS 1.0 and 1.1 sign both digests without a DigestInfo.
            None => data.len() != const { MD5_BYTES + SHA_1_BYTES },
        },
        // The parameter names the hash function, or the data is not a digest.
        Mechanism::RsaPkcsPss
        | Mechanism::RsaX509
        | Mechanism::Eddsa
        | Mechanism::MlDsa
        | Mechanism::MlDsaExternalMu
        | Mechanism::AesCmac
        | Mechanism::AesCmacGeneral => true,
        _ => row.hash.is_some(),
    };
    if approved { Ok(()) } else { Err(Error::MechanismNotApproved(mechanism.number())) }
}

/// Returns the OID in a DigestInfo (RFC 8017 §9.2). Every length in one fits a single byte.
fn digest_info_hash(data: &[u8]) -> Option<&[u8]> {
    let [0x30, length, content @ ..] = data else { return None };
    let [0x30, _, 0x06, oid_length, rest @ ..] = content else { return None };
    rest.get(..usize::from(*oid_length)).filter(|_| content.len() == usize::from(*length))
}

/// Refuses a parameter that is not approved for this function.
pub(super) fn parameter(
    row: &MechanismRow,
    function: Functions,
    parameter: Option<&Parameter>,
) -> Result<(), Error> {
    let signs = function == Functions::SIGN;
    let approved = match parameter {
        Some(Parameter::Pss(pss)) => !signs || pss_signs(pss),
        // The HSM must generate the IV (SP 800-38D §8.2), so that none repeats.
        Some(Parameter::Gcm(gcm)) => {
            gcm.iv.is_empty() || !matches!(function, Functions::ENCRYPT | Functions::WRAP)
        }
        // Ed25519ctx is not among the schemes of FIPS 186-5 §7.
        Some(Parameter::Eddsa(eddsa)) => eddsa.prehashed || eddsa.context.is_empty(),
        Some(Parameter::Pbkdf2(Pbkdf2 { salt, iterations, password, .. })) => {
            salt.len() >= SALT_BYTES_MIN
                && *iterations >= ROUNDS_MIN
                && password.len() >= SECRET_BYTES_MIN
        }
        Some(Parameter::MacLength(bytes)) => *bytes >= MAC_BYTES_MIN,
        Some(
            Parameter::Iv(_)
            | Parameter::Counter(_)
            | Parameter::Oaep(_)
            | Parameter::RsaAes(_)
            | Parameter::Ecdh(_)
            | Parameter::MlDsa(_)
            | Parameter::Hkdf(_)
            | Parameter::CounterKdf(_)
            | Parameter::Data(_)
            | Parameter::CbcData(_)
            | Parameter::Envelope(_)
            | Parameter::Key(_),
        )
        | None => true,
    };
    if approved { Ok(()) } else { Err(Error::ParameterNotApproved(row.mechanism.number())) }
}

/// No SHA-1 in a new signature (SP 800-131A §3), and no salt longer than the digest (FIPS 186-5 §5.4).
fn pss_signs(pss: &Pss) -> bool {
    let sha_1 = Hash::Sha1.number();
    let digest = Hash::from_number(pss.hash).map(hash);
    let salt = usize::try_from(pss.salt_bytes).unwrap_or(usize::MAX);
    pss.hash != sha_1
        && pss.mgf != sha_1
        && digest.is_none_or(|digest| salt <= digest.output_bytes())
}

/// Refuses a key whose curve or length is not approved for this function.
pub(super) fn key(row: &MechanismRow, function: Functions, key: &OpenKey) -> Result<(), Error> {
    let approved = match key {
        // X25519 is not a key agreement scheme of SP 800-56A.
        OpenKey::X25519(_) | OpenKey::X25519Public => false,
        // A MAC under a short key may still be verified (SP 800-131A §10).
        OpenKey::Secret(secret) => {
            function == Functions::VERIFY || secret.len() >= SECRET_BYTES_MIN
        }
        OpenKey::Ec(key) => is_approved_curve(key.curve()),
        OpenKey::EcPublic(key) => is_approved_curve(key.curve()),
        OpenKey::Aes(_)
        | OpenKey::Rsa(_)
        | OpenKey::RsaPublic(_)
        | OpenKey::Ed25519(_)
        | OpenKey::Ed25519Public(_)
        | OpenKey::MlDsa(_)
        | OpenKey::MlDsaPublic(_)
        | OpenKey::MlKem(_)
        | OpenKey::MlKemPublic(_)
        | OpenKey::None => true,
    };
    if approved { Ok(()) } else { Err(Error::KeyNotApproved(row.mechanism.number())) }
}

const fn is_approved_curve(curve: Curve) -> bool {
    match curve {
        // SP 800-186 allows secp256k1 for blockchain applications.
        Curve::P224 | Curve::P256 | Curve::P384 | Curve::P521 | Curve::Secp256k1 => true,
    }
}

/// Refuses to use a raw shared secret as a key, which needs a KDF (SP 800-56A §5.8). A generic secret or HKDF key is
/// allowed, as the input to one.
pub(super) fn derived(
    row: &MechanismRow,
    parameter: Option<&Parameter>,
    key_type: KeyType,
) -> Result<(), Error> {
    let raw = matches!(parameter, Some(Parameter::Ecdh(ecdh)) if ecdh.kdf == 1);
    if raw && !matches!(key_type, KeyType::GenericSecret | KeyType::Hkdf) {
        return Err(Error::ParameterNotApproved(row.mechanism.number()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use casemate_protocol::mechanisms::MECHANISMS;

    use super::*;

    #[test]
    fn every_signature_mechanism_has_a_rule_for_its_data() {
        for row in MECHANISMS.iter().filter(|row| row.functions.contains(Functions::SIGN)) {
            assert_eq!(signed_data(row, &[0; 32]), Ok(()), "{}", row.name);
        }
    }
}
