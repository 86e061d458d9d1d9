//! A KMS key as `DescribeKey` returns it.

use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use crate::context::{Context, KMS};
use crate::format::{State, Time};

/// Each `KeyUsage` with its title and the key specs that can have it.
pub(super) const TYPES: [(&str, &str, &str); 5] = [
    ("ENCRYPT_DECRYPT", "Encrypt and decrypt", "SYMMETRIC_DEFAULT RSA_2048 RSA_3072 RSA_4096"),
    (
        "SIGN_VERIFY",
        "Sign and verify",
        "ECC_NIST_P256 ECC_NIST_P384 ECC_NIST_P521 ECC_SECG_P256K1 ECC_NIST_EDWARDS25519 \
         RSA_2048 RSA_3072 RSA_4096 ML_DSA_44 ML_DSA_65 ML_DSA_87",
    ),
    ("GENERATE_VERIFY_MAC", "Generate and verify MACs", "HMAC_224 HMAC_256 HMAC_384 HMAC_512"),
    ("KEY_AGREEMENT", "Agree on keys", "ECC_NIST_P256 ECC_NIST_P384 ECC_NIST_P521"),
    ("ENCAPSULATE_DECAPSULATE", "Encapsulate keys", "ML_KEM_512 ML_KEM_768 ML_KEM_1024"),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    pub(super) key_metadata: Key,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Key {
    pub(super) key_id: String,
    pub(super) arn: String,
    pub(super) description: String,
    pub(super) key_state: State,
    pub(super) key_spec: String,
    pub(super) key_usage: String,
    pub(super) key_manager: String,
    pub(super) origin: String,
    pub(super) multi_region: bool,
    pub(super) custom_key_store_id: Option<String>,
    pub(super) xks_key_configuration: Option<ExternalKey>,
    pub(super) creation_date: Time,
    pub(super) deletion_date: Option<Time>,
    pub(super) valid_to: Option<Time>,
    /// Set while imported material is present.
    pub(super) expiration_model: Option<String>,
    pub(super) current_key_material_id: Option<String>,
    #[serde(
        default,
        alias = "EncryptionAlgorithms",
        alias = "SigningAlgorithms",
        alias = "MacAlgorithms"
    )]
    pub(super) algorithms: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExternalKey {
    pub(super) id: String,
}

impl Key {
    pub(super) async fn describe(cx: &Context<'_>, id: &str) -> Result<Self> {
        let described: Described = cx.call(KMS, "DescribeKey", json!({ "KeyId": id })).await?;
        Ok(described.key_metadata)
    }

    /// What an application can do with the key, as policies and grants name it.
    pub(super) fn operations(&self) -> std::str::Split<'static, char> {
        let names = match self.key_usage.as_str() {
            _ if self.is_symmetric() => {
                "Encrypt Decrypt ReEncryptFrom ReEncryptTo GenerateDataKey \
                 GenerateDataKeyWithoutPlaintext GenerateDataKeyPair \
                 GenerateDataKeyPairWithoutPlaintext"
            }
            "ENCRYPT_DECRYPT" => "Encrypt Decrypt ReEncryptFrom ReEncryptTo GetPublicKey",
            "SIGN_VERIFY" => "Sign Verify GetPublicKey",
            "GENERATE_VERIFY_MAC" => "GenerateMac VerifyMac",
            "KEY_AGREEMENT" => "DeriveSharedSecret GetPublicKey",
            _ => "Encapsulate Decapsulate GetPublicKey",
        };
        names.split(' ')
    }

    pub(super) fn is_pair(&self) -> bool {
        !self.is_symmetric() && self.key_usage != "GENERATE_VERIFY_MAC"
    }

    pub(super) fn is_imported(&self) -> bool {
        self.origin == "EXTERNAL"
    }

    pub(super) fn usage(&self) -> &str {
        let known = TYPES.iter().find(|(usage, ..)| *usage == self.key_usage);
        known.map_or(self.key_usage.as_str(), |(_, title, _)| title)
    }

    pub(super) fn is_symmetric(&self) -> bool {
        self.key_spec == "SYMMETRIC_DEFAULT"
    }

    /// A service's managed key cannot be changed.
    pub(super) fn is_own(&self) -> bool {
        self.key_manager == "CUSTOMER"
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.key_state.is("PendingDeletion") || self.key_state.is("PendingReplicaDeletion")
    }
}
