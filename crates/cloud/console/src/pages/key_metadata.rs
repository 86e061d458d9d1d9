//! A KMS key as `DescribeKey` returns it.

use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use crate::context::{Context, KMS};
use crate::format::{State, Time};
use crate::services::KeyType;

/// Returns the console's title for a `KeyUsage`, or the API's name if there is no title.
pub(super) fn usage_title(usage: &str) -> &str {
    match usage {
        "ENCRYPT_DECRYPT" => "Encrypt and decrypt",
        "SIGN_VERIFY" => "Sign and verify",
        "GENERATE_VERIFY_MAC" => "Generate and verify MACs",
        "KEY_AGREEMENT" => "Agree on keys",
        "ENCAPSULATE_DECAPSULATE" => "Encapsulate keys",
        name => name,
    }
}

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
    multi_region_configuration: Option<Regions>,
    pub(super) pending_deletion_window_in_days: Option<u32>,
    pub(super) custom_key_store_id: Option<String>,
    pub(super) xks_key_configuration: Option<ExternalKey>,
    pub(super) creation_date: Time,
    pub(super) deletion_date: Option<Time>,
    pub(super) valid_to: Option<Time>,
    /// Set while imported material is present.
    pub(super) expiration_model: Option<String>,
    #[serde(
        default,
        alias = "EncryptionAlgorithms",
        alias = "SigningAlgorithms",
        alias = "MacAlgorithms"
    )]
    pub(super) algorithms: Vec<String>,
    /// The entry of KMS's key types that matches this key. Only [`Self::describe`] sets it.
    #[serde(skip)]
    key_type: Option<KeyType>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExternalKey {
    pub(super) id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Regions {
    primary_key: Member,
    replica_keys: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    arn: String,
    region: String,
}

impl Key {
    pub(super) async fn describe(cx: &Context<'_>, id: &str) -> Result<Self> {
        let described: Described = cx.call(KMS, "DescribeKey", json!({ "KeyId": id })).await?;
        let key = described.key_metadata;
        let mut types = cx.key_types().iter();
        let key_type = types.find(|it| it.spec == key.key_spec && it.usage == key.key_usage);
        Ok(Self { key_type: key_type.cloned(), ..key })
    }

    /// The cryptographic operations that the key supports, as policies and grants name them.
    pub(super) fn operations(&self) -> impl Iterator<Item = &'static str> {
        self.key_type.iter().flat_map(|it| &it.operations).copied()
    }

    pub(super) fn is_pair(&self) -> bool {
        self.key_type.as_ref().is_some_and(|it| it.secret_bytes.is_none())
    }

    pub(super) fn secret_bytes(&self) -> Option<usize> {
        self.key_type.as_ref()?.secret_bytes
    }

    /// Whether the key is a single-region key or the primary of a multi-region key.
    pub(super) fn is_primary(&self) -> bool {
        self.multi_region_configuration.as_ref().is_none_or(|it| it.primary_key.arn == self.arn)
    }

    /// The other regions of a multi-region key.
    pub(super) fn regions_elsewhere(&self) -> Vec<&str> {
        let regions = self.multi_region_configuration.iter();
        let members = regions.flat_map(|it| [&it.primary_key].into_iter().chain(&it.replica_keys));
        Vec::from_iter(members.filter(|it| it.arn != self.arn).map(|it| it.region.as_str()))
    }

    /// Lists those regions, separated by commas.
    pub(super) fn other_regions(&self) -> String {
        self.regions_elsewhere().join(", ")
    }

    pub(super) fn is_imported(&self) -> bool {
        self.origin == "EXTERNAL"
    }

    pub(super) fn usage(&self) -> &str {
        usage_title(&self.key_usage)
    }

    pub(super) fn is_symmetric(&self) -> bool {
        self.key_spec == "SYMMETRIC_DEFAULT"
    }

    /// Whether the customer manages the key. A key that a service manages cannot be changed.
    pub(super) fn is_own(&self) -> bool {
        self.key_manager == "CUSTOMER"
    }

    /// Whether the user can change the key's description, aliases and tags.
    pub(super) fn is_editable(&self) -> bool {
        self.is_own() && !self.is_deleting()
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.key_state.is("PendingDeletion") || self.key_state.is("PendingReplicaDeletion")
    }
}
