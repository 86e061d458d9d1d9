//! The types of key that `CreateKey` offers, for the console.

use crate::api::uses;
use crate::model::algorithms::{Kind, Spec, Usage};

/// A key spec with one of its usages.
pub struct KeyType {
    /// The name of the `KeySpec`.
    pub spec: &'static str,
    /// The name of the `KeyUsage`.
    pub usage: &'static str,
    /// The length of a generated secret key, or `None` for a key pair.
    pub secret_bytes: Option<usize>,
    /// What an application can do with the key, as policies and grants name it.
    pub operations: Vec<&'static str>,
}

fn key_type(spec: Spec, usage: Usage) -> Option<KeyType> {
    let secret_bytes = match spec.kind().filter(|_| !spec.algorithms(usage).is_empty())? {
        Kind::Aes256 => Some(Kind::AES_256_BYTES),
        Kind::Hmac { bytes, .. } => Some(bytes),
        Kind::Pair(_) => None,
    };
    let operations = uses(spec, usage);
    Some(KeyType { spec: spec.name(), usage: usage.name(), secret_bytes, operations })
}

/// Every type of key, grouped by usage. The default comes first.
#[must_use]
pub fn key_types() -> Vec<KeyType> {
    let with_usage = |&usage: &Usage| Spec::ALL.iter().filter_map(move |&it| key_type(it, usage));
    Usage::ALL.iter().flat_map(with_usage).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_supported_spec_and_every_usage_is_offered() {
        let types = key_types();
        assert_eq!((types[0].spec, types[0].usage), ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT"));
        for &spec in Spec::ALL {
            let has_usage = Usage::ALL.iter().any(|&usage| !spec.algorithms(usage).is_empty());
            assert_eq!(has_usage, spec.kind().is_some(), "{spec}");
        }
        for usage in Usage::ALL {
            let found = types.iter().find(|it| it.usage == usage.name()).unwrap();
            assert!(found.operations.iter().any(|it| *it != "GetPublicKey"), "{usage}");
        }
    }

    #[test]
    fn a_key_has_only_the_operations_of_its_type() {
        let operations = |spec, usage| key_type(spec, usage).unwrap().operations.join(" ");
        assert_eq!(operations(Spec::Hmac384, Usage::Mac), "GenerateMac VerifyMac");
        assert_eq!(
            operations(Spec::Rsa2048, Usage::Encrypt),
            "Decrypt Encrypt GetPublicKey ReEncryptFrom ReEncryptTo"
        );
    }
}
