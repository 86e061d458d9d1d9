//! The keys that perhaps nobody could manage after the deletion of a user or role. The question
//! before that deletion names them.

use casemate_aws_wire::{Region, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::{Context, IAM, KMS};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub(super) keys: Vec<Orphan>,
    /// Whether every key in every region was examined.
    pub(super) is_complete: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Orphan {
    pub(super) key_id: String,
    pub(super) region: Region,
    pub(super) alias: Option<String>,
}

pub(super) struct Orphans {
    pub(super) listed: Result<Listed>,
    /// The permission that the last call needs, to be named if that call was denied.
    pub(super) permission: String,
}

impl Orphans {
    /// `kind` is `User` or `Role`.
    pub(super) async fn read(cx: &Context<'_>, kind: &str, name: &str) -> Self {
        let operation = format!("Get{kind}");
        let input = json!({ format!("{kind}Name"): name });
        let described: Value = match cx.call(IAM, &operation, input).await {
            Ok(described) => described,
            Err(error) => {
                return Self { listed: Err(error), permission: format!("iam:{operation}") };
            }
        };

        let input = json!({ "PrincipalId": described[kind][format!("{kind}Id")] });
        let listed = cx.call(KMS, "ListOrphanedKeys", input).await;
        Self { listed, permission: "kms:ListKeys".into() }
    }

    /// Whether it is certain that no key depends on the user or role.
    pub(super) fn is_clear(&self) -> bool {
        self.listed.as_ref().is_ok_and(|it| it.is_complete && it.keys.is_empty())
    }
}
