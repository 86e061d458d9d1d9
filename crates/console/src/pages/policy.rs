//! Editing a key's policy.

use askama::Template;
use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use super::content::Content;
use super::key_metadata::Key;
use crate::action::{Action, unknown_action};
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
}

pub(super) async fn show(cx: &Context<'_>, key: &Key) -> Result<Content> {
    let Stored { policy } = cx.call(KMS, "GetKeyPolicy", json!({ "KeyId": key.key_id })).await?;
    // Programs store a policy on one line.
    let tree = serde_json::from_str::<serde_json::Value>(&policy).ok();
    let policy = tree.filter(|_| !policy.contains('\n')).map_or(policy, |tree| format!("{tree:#}"));
    Content::new("Policy", &Editor { cx, key, policy })
}

pub(super) fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let input = json!({ "KeyId": id, "Policy": cx.form.lines("policy") });
    match cx.form.text("action") {
        "validate" => Ok(Action::new(KMS, "ValidateKeyPolicy", input).stay()),
        "save" => Ok(Action::new(KMS, "PutKeyPolicy", input)),
        _ => Err(unknown_action()),
    }
}
