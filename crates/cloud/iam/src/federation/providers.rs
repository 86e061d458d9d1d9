//! The stored record of an OIDC provider. With it, an account trusts one of the issuers that the
//! operator has permitted, for a list of audiences (client ids).

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Tags, UnixMillis};
use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-oidc", migrations: &[Migration::Tables(&[Provider::TABLE])] };

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Provider {
    pub(crate) account: AccountId,
    /// The URL without `https://`, as in the ARN and in condition keys.
    pub(crate) name: String,
    pub(crate) client_ids: BTreeSet<String>,
    /// Stored for compatibility with AWS, but never checked. The operator decides which
    /// certificates an issuer may have.
    pub(crate) thumbprints: Vec<String>,
    pub(crate) tags: Tags,
    pub(crate) created: UnixMillis,
}

impl Record for Provider {
    const TABLE: &'static str = "iam_oidc_providers";

    fn id(&self) -> String {
        Self::key(&self.account, &self.name)
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

impl Provider {
    /// Returns the record id. A final slash is ignored, because URLs that differ only in that name
    /// the same issuer.
    pub(crate) fn key(account: &AccountId, name: &str) -> String {
        format!("{account}/{}", name.strip_suffix('/').unwrap_or(name))
    }

    pub(crate) fn arn(&self) -> String {
        format!("arn:aws:iam::{}:oidc-provider/{}", self.account, self.name)
    }
}
