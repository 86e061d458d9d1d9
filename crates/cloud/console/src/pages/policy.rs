//! Editing a key's policy.

use askama::Template;
use casemate_aws_wire::Result;
use casemate_crypto::digest::sha256;
use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use super::key_metadata::Key;
use crate::action::{Action, Outcome, unknown_action};
use crate::context::{Context, KMS};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stored {
    policy: String,
}

#[derive(Template)]
#[template(path = "key_policy.html")]
struct Editor<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    policy: String,
    /// Set if the typed policy is valid.
    warnings: Option<Vec<String>>,
    seen: String,
}

impl Editor<'_> {
    fn has_warnings(&self) -> bool {
        self.warnings.as_ref().is_some_and(|it| !it.is_empty())
    }
}

fn digest(validation: &Value) -> String {
    hex::encode(sha256(&[validation.to_string().as_bytes()]))
}

pub(super) async fn read(cx: &Context<'_>, id: &str) -> Result<String> {
    let Stored { policy } = cx.call(KMS, "GetKeyPolicy", json!({ "KeyId": id })).await?;
    Ok(policy)
}

pub(super) async fn show(cx: &Context<'_>, key: &Key, reply: &Value) -> Result<Content> {
    let policy = read(cx, &key.key_id).await?;
    let warnings = Vec::deserialize(&reply["Warnings"]).ok();
    // Programs store a policy on one line.
    let tree = serde_json::from_str::<Value>(&policy).ok();
    let policy = tree.filter(|_| !policy.contains('\n')).map_or(policy, |tree| format!("{tree:#}"));
    Content::new("Policy", &Editor { cx, key, policy, warnings, seen: digest(reply) })
}

/// A policy with warnings is saved only when the user has seen those very warnings.
pub(super) async fn submit(cx: &Context<'_>, id: &str) -> Result<Outcome> {
    let saves = match cx.form.text("action") {
        "validate" => false,
        "save" => true,
        _ => return Err(unknown_action()),
    };
    let input = json!({ "KeyId": id, "Policy": cx.form.lines("policy") });
    let reply: Value = cx.call(KMS, "ValidateKeyPolicy", input.clone()).await?;
    let is_accepted = reply["Warnings"] == json!([]) || cx.form.text("seen") == digest(&reply);
    if saves && is_accepted {
        return Action::new(KMS, "PutKeyPolicy", input).perform(cx).await;
    }
    Ok(Outcome::Reply(reply))
}
