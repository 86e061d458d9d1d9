//! Converts between the DER formats of RSA and EC keys. The HSM validates the keys themselves.

use casemate_sdk::Curve;
use der::asn1::AnyRef;
use der::{Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use zeroize::Zeroizing;

use crate::enumerations::KeyFormat;

pub(super) type Der = Zeroizing<Vec<u8>>;

const VERSION_0: &[u8] = b"\x02\x01\x00";
/// rsaEncryption, with its NULL parameter.
const RSA_ALGORITHM: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
/// id-ecPublicKey.
const EC_OID: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
/// The curve in an ECPrivateKey (RFC 5915).
const EC_PARAMETERS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };

fn element(tag: Tag, parts: &[&[u8]]) -> Option<Der> {
    let content = Zeroizing::new(parts.concat());
    AnyRef::new(tag, &content).ok()?.to_der().ok().map(Zeroizing::new)
}

fn fields(sequence: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    Vec::from_der(sequence).ok()
}

/// The format of a private or public key, which the types of its first two fields determine.
pub(super) fn format_of(key: &[u8], is_private: bool) -> Option<KeyFormat> {
    let fields = fields(key)?;
    match (fields.first()?.tag(), fields.get(1)?.tag(), is_private) {
        (Tag::Integer, Tag::Integer, _) => Some(KeyFormat::Pkcs1),
        (Tag::Integer, Tag::Sequence, true) => Some(KeyFormat::Pkcs8),
        (Tag::Integer, Tag::OctetString, true) => Some(KeyFormat::EcPrivateKey),
        (Tag::Sequence, Tag::BitString, false) => Some(KeyFormat::X509),
        _ => None,
    }
}

fn pkcs8(algorithm: &[u8], key: &[u8]) -> Option<Der> {
    element(Tag::Sequence, &[VERSION_0, algorithm, &element(Tag::OctetString, &[key])?])
}

pub(super) fn pkcs8_from_pkcs1(key: &[u8]) -> Option<Der> {
    pkcs8(RSA_ALGORITHM, key)
}

pub(super) fn pkcs8_from_sec1(key: &[u8]) -> Option<Der> {
    let curve = fields(key)?.into_iter().find(|field| field.tag() == EC_PARAMETERS)?;
    pkcs8(&element(Tag::Sequence, &[EC_OID, curve.value()])?, key)
}

pub(super) fn pkcs1_from_pkcs8(key: &[u8]) -> Option<Der> {
    Some(fields(key)?.get(2)?.value().to_vec().into())
}

/// Inside PKCS#8, the ECPrivateKey lacks its curve.
pub(super) fn sec1_from_pkcs8(key: &[u8], curve: Curve) -> Option<Der> {
    let mut parts = fields(fields(key)?.get(2)?.value())?;
    parts.retain(|part| part.tag() != EC_PARAMETERS);
    parts.insert(parts.len().min(2), AnyRef::new(EC_PARAMETERS, curve.ec_params()).ok()?);
    parts.to_der().ok().map(Zeroizing::new)
}

pub(super) fn spki_from_pkcs1(key: &[u8]) -> Option<Der> {
    element(Tag::Sequence, &[RSA_ALGORITHM, &element(Tag::BitString, &[&[0], key])?])
}

pub(super) fn pkcs1_from_spki(key: &[u8]) -> Option<Der> {
    Some(fields(key)?.get(1)?.value().strip_prefix(&[0])?.to_vec().into())
}
