//! A key's Policy tab, which validates and saves the key policy.

use askama::Template;
use casemate_aws_wire::Result;
use casemate_crypto::digest::sha256;
use casemate_iam::policy::PolicyKind;
use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use super::documents;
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
    /// The warnings about the submitted policy. It is `None` unless a valid policy was submitted.
    warnings: Option<Vec<String>>,
    /// A digest of the validation's reply. The form sends it back to show that the user has seen
    /// these warnings.
    seen: String,
    /// A digest of the policy from which the user started. The form keeps it until it is saved, so
    /// that saving can detect a concurrent edit.
    base: &'a str,
    /// A digest of the stored policy. A user who has seen a conflict can replace only this one.
    stored: &'a str,
    /// Whether the stored policy has changed since the user opened the submitted form.
    is_outdated: bool,
    /// The warnings about the stored policy. They are shown only until a form is submitted.
    faults: Vec<String>,
}

impl Editor<'_> {
    fn has_warnings(&self) -> bool {
        self.warnings.as_ref().is_some_and(|it| !it.is_empty())
    }
}

pub(super) fn digest(text: &str) -> String {
    hex::encode(sha256(&[text.as_bytes()]))
}

pub(super) async fn read(cx: &Context<'_>, id: &str) -> Result<String> {
    let Stored { policy } = cx.call(KMS, "GetKeyPolicy", json!({ "KeyId": id })).await?;
    Ok(policy)
}

pub(super) async fn show(cx: &Context<'_>, key: &Key, reply: &Value) -> Result<Content> {
    let policy = read(cx, &key.key_id).await?;
    let warnings = Vec::deserialize(&reply["Warnings"]).ok();
    let seen = digest(&reply.to_string());
    let stored = &digest(&policy);
    let base = if cx.is_post { cx.form.text("base") } else { stored };
    let is_outdated = base != stored;

    let faults = if cx.is_post {
        Vec::new()
    } else {
        let document = documents::parse(&policy);
        documents::warnings(&document, PolicyKind::Resource, cx.action_scopes(), Some(&key.arn))
    };

    // Programs often store a policy on one line, which is pretty-printed for editing.
    let tree = serde_json::from_str::<Value>(&policy).ok();
    let policy = tree.filter(|_| !policy.contains('\n')).map_or(policy, |tree| format!("{tree:#}"));
    Content::new(
        "Policy",
        &Editor { cx, key, policy, warnings, seen, base, stored, is_outdated, faults },
    )
}

/// Validates the submitted policy, and saves it if the user asked for that.
///
/// The policy is saved only if the user has seen exactly these warnings, and the stored policy is
/// still the one that they were editing. Otherwise the page is shown again.
pub(super) async fn submit(cx: &Context<'_>, id: &str) -> Result<Outcome> {
    let expected = match cx.form.text("action") {
        "validate" => None,
        "save" => Some(cx.form.text("base")),
        "replace" => Some(cx.form.text("stored")),
        _ => return Err(unknown_action()),
    };

    let input = json!({ "KeyId": id, "Policy": cx.form.lines("policy") });
    let reply: Value = cx.call(KMS, "ValidateKeyPolicy", input.clone()).await?;
    let is_accepted =
        reply["Warnings"] == json!([]) || cx.form.text("seen") == digest(&reply.to_string());

    if let Some(expected) = expected.filter(|_| is_accepted) {
        let stored = read(cx, id).await?;
        if expected == digest(&stored) {
            return Action::new(KMS, "PutKeyPolicy", input).replacing(stored).perform(cx).await;
        }
    }
    Ok(Outcome::Reply(reply))
}
