//! The numbers and forms in which AWS CloudHSM's PKCS#11 library departs from the standard.
//!
//! The `cloudhsm` profile imitates them, and `casemate migrate` undoes them. Source: the probe results of Client SDK
//! 5.18 on hsm2m.medium that the cakeys project publishes.

use crate::{AttributeType, Attributes, Curve, KeyType, MechanismType};

/// A vendor number for a mechanism that Casemate has under another number.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MechanismAlias {
    /// AWS's `CKM_*` number.
    pub number: u64,
    /// The mechanism that it stands for.
    pub mechanism: MechanismType,
    /// The smallest and largest key, as `C_GetMechanismInfo` reports them.
    pub key_sizes: (u64, u64),
}

/// AWS counts the bytes of an ML-DSA public key. Which of its two signing numbers is the pure one is inferred.
#[rustfmt::skip]
pub const MECHANISM_ALIASES: &[MechanismAlias] = &[
    MechanismAlias { number: 0x8000_001c, mechanism: MechanismType::MlDsaKeyPairGen, key_sizes: (1312, 2592) },
    MechanismAlias { number: 0x8000_001d, mechanism: MechanismType::MlDsa, key_sizes: (1312, 2592) },
    MechanismAlias { number: 0x8000_001e, mechanism: MechanismType::MlDsaExternalMu, key_sizes: (1312, 2592) },
    MechanismAlias { number: 0x8000_1057, mechanism: MechanismType::Eddsa, key_sizes: (255, 255) },
];

/// The key type that AWS gives Ed25519 keys, and the standard one.
pub const ED25519_KEY_TYPES: (KeyType, KeyType) = (KeyType::Ec, KeyType::EcEdwards);

/// What precedes an Ed25519 key's 32 bytes in `CKA_EC_POINT`: at AWS the rest of a `SubjectPublicKeyInfo` (RFC 8410),
/// and in the standard the header of an OCTET STRING.
const ED25519_POINT_PREFIXES: (&[u8], &[u8]) =
    (&[0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00], &[0x04, 0x20]);

/// Looks up one of AWS's mechanism numbers.
#[must_use]
pub fn mechanism_alias(number: u64) -> Option<&'static MechanismAlias> {
    MECHANISM_ALIASES.iter().find(|alias| alias.number == number)
}

/// Whether a template names Ed25519 in `CKA_EC_PARAMS`.
#[must_use]
pub fn names_ed25519(template: &Attributes) -> bool {
    template.bytes(AttributeType::EcParams).and_then(Curve::from_ec_params) == Some(Curve::Ed25519)
}

/// Gives an Ed25519 key's template the standard key type, if it has AWS's.
#[must_use]
pub fn with_standard_ed25519_type(template: Attributes) -> Attributes {
    let (aws, standard) = ED25519_KEY_TYPES;
    if template.number(AttributeType::KeyType) == Some(aws.number()) {
        template.key_type(standard)
    } else {
        template
    }
}

/// Converts a template or filter that describes an Ed25519 key in AWS's form. Any other is returned unchanged.
#[must_use]
pub fn to_standard_form(template: Attributes) -> Attributes {
    let (aws, standard) = ED25519_POINT_PREFIXES;
    let point =
        template.bytes(AttributeType::EcPoint).and_then(|it| replace_prefix(it, aws, standard));
    match point {
        Some(point) => {
            with_standard_ed25519_type(template.with_bytes(AttributeType::EcPoint, point))
        }
        None if names_ed25519(&template) => with_standard_ed25519_type(template),
        None => template,
    }
}

/// Returns the encoded value that AWS reports for an attribute of an Ed25519 key, if that can differ from `standard`.
#[must_use]
pub fn ed25519_value(attribute: AttributeType, standard: &[u8]) -> Option<Vec<u8>> {
    let (aws_prefix, standard_prefix) = ED25519_POINT_PREFIXES;
    match attribute {
        AttributeType::KeyType => Some(ED25519_KEY_TYPES.0.number().to_be_bytes().into()),
        AttributeType::EcParams => Some(Curve::Ed25519.ec_params().into()),
        AttributeType::EcPoint => replace_prefix(standard, standard_prefix, aws_prefix),
        _ => None,
    }
}

fn replace_prefix(point: &[u8], from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    point.strip_prefix(from).filter(|key| key.len() == 32).map(|key| [to, key].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(key_type: KeyType, curve: Curve, point: &[u8]) -> Attributes {
        let key = Attributes::new().key_type(key_type).with_bytes(AttributeType::EcPoint, point);
        key.with_bytes(AttributeType::EcParams, curve.ec_params())
    }

    #[test]
    fn an_ed25519_key_converts_in_both_directions() {
        let standard = [&[0x04, 0x20], [7; 32].as_slice()].concat();
        let aws = ed25519_value(AttributeType::EcPoint, &standard).unwrap();
        assert_eq!((aws.len(), aws[0]), (44, 0x30));
        for point in [&aws, &standard] {
            let converted = to_standard_form(key(KeyType::Ec, Curve::Ed25519, point));
            assert_eq!(converted.number(AttributeType::KeyType), Some(KeyType::EcEdwards.number()));
            assert_eq!(converted.bytes(AttributeType::EcPoint), Some(standard.as_slice()));
        }
    }

    #[test]
    fn other_keys_are_unchanged() {
        for key in [key(KeyType::Ec, Curve::P256, &[4; 67]), key(KeyType::Rsa, Curve::Ed25519, &[])]
        {
            assert_eq!(to_standard_form(key.clone()).to_bytes(), key.to_bytes());
        }
    }
}
