//! FIPS mode without the allow-list: the mechanism table's functions, except for these parameters and keys.
//!
//! Applications rely on what these rules allow, so they must not change.
#![expect(clippy::wildcard_enum_match_arm, reason = "everything else is allowed")]

use casemate_protocol::mechanisms::Functions;
use casemate_protocol::messages::Parameter;
use casemate_protocol::{Hash, Mechanism};

use super::digests::NIST_HASHES;
use super::rules::{MAC_BYTES_MIN, Parameters, SECRET_BYTES_MIN};
use crate::state::objects::key::OpenKey;

const MD5_BYTES: usize = 16;
const SHA_1_BYTES: usize = 20;

/// Refuses what is recognizably the digest of an unapproved hash function.
pub(super) fn allows_signed_data(mechanism: Mechanism, data: &[u8]) -> bool {
    match mechanism {
        Mechanism::Ecdsa => !matches!(data.len(), MD5_BYTES | SHA_1_BYTES),
        Mechanism::RsaPkcs => match digest_info_hash(data) {
            Some(oid) => matches!(oid.strip_prefix(NIST_HASHES), Some([1..=12])),
            // TLS 1.0 and 1.1 sign both digests without a DigestInfo.
            None => data.len() != const { MD5_BYTES + SHA_1_BYTES },
        },
        _ => true,
    }
}

/// Returns the OID in a DigestInfo (RFC 8017 §9.2). Every length in one fits a single byte.
fn digest_info_hash(data: &[u8]) -> Option<&[u8]> {
    let [0x30, length, content @ ..] = data else { return None };
    let [0x30, _, 0x06, oid_length, rest @ ..] = content else { return None };
    rest.get(..usize::from(*oid_length)).filter(|_| content.len() == usize::from(*length))
}

pub(super) fn allows_parameter(function: Functions, parameter: Option<&Parameter>) -> bool {
    match parameter {
        Some(Parameter::Pss(pss)) if function == Functions::SIGN => {
            Hash::from_number(pss.hash).is_none() || Parameters::PssSigning.allow(parameter)
        }
        Some(Parameter::Gcm(gcm)) => {
            gcm.iv.is_empty() || !matches!(function, Functions::ENCRYPT | Functions::WRAP)
        }
        Some(Parameter::Eddsa(_)) => Parameters::Eddsa.allow(parameter),
        Some(Parameter::Pbkdf2(_)) => Parameters::Pbkdf2.allow(parameter),
        Some(Parameter::MacLength(bytes)) => *bytes >= MAC_BYTES_MIN,
        _ => true,
    }
}

pub(super) fn allows_key(function: Functions, key: &OpenKey) -> bool {
    match key {
        OpenKey::X25519(_) | OpenKey::X25519Public => false,
        OpenKey::Secret(secret) => {
            function == Functions::VERIFY || secret.len() >= SECRET_BYTES_MIN
        }
        _ => true,
    }
}
