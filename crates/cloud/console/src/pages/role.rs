//! One IAM role with its policies.

use std::time::Duration;

use askama::Template;
use casemate_aws_wire::{Result, Timestamp, UnixMillis};
use serde::Deserialize;
use serde_json::json;

use super::content::Content;
use super::identities::{self, Identity};
use super::permissions::Permissions;
use crate::action::{Action, unknown_action};
use crate::context::{Context, IAM};
use crate::response::not_found;

/// The name that AWS's console gives the inline policy that revokes a role's sessions.
pub(super) const REVOCATION_POLICY: &str = "AWSRevokeOlderSessions";
/// A revocation also covers the sessions that are issued this long after it. Until the policy is
/// stored, an old session can still obtain a new one, and the front ends' clocks can differ.
const REVOCATION_MARGIN: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Described {
    role: Identity,
}

#[derive(Template)]
#[template(path = "role.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    role: Identity,
    permissions: Permissions,
}

pub(super) async fn show(cx: &Context<'_>) -> Result<Content> {
    let name = cx.query.optional("name").ok_or_else(not_found)?;
    let Described { role } = cx.call(IAM, "GetRole", json!({ "RoleName": name })).await?;
    let permissions = Permissions::read(cx, ("Role", name), Ok(&role)).await;
    Content::new(name, &Page { cx, role, permissions })
}

fn revocation(name: &str) -> Action {
    let cutoff = Timestamp(UnixMillis::now() + REVOCATION_MARGIN).iso8601();
    let statement = json!({
        "Effect": "Deny",
        "Action": "*",
        "Resource": "*",
        "Condition": { "DateLessThan": { "aws:TokenIssueTime": cutoff } },
    });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();

    let consequence = format!(
        "Every session of this role that exists now, or begins in the next 30 seconds, is denied \
         everything. That includes applications, until they get new credentials, and you, if you \
         are signed in with this role. Sessions of other roles that they have assumed stay valid. \
         The inline policy {REVOCATION_POLICY} does this, so keep it for a day."
    );
    let input =
        json!({ "RoleName": name, "PolicyName": REVOCATION_POLICY, "PolicyDocument": policy });
    Action::new(IAM, "PutRolePolicy", input).confirm("Revoke sessions", name, &consequence)
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    let name = cx.query.optional("name").ok_or_else(not_found)?;
    match cx.form.text("action") {
        "revoke-sessions" => Ok(revocation(name)),
        "delete-role" => Ok(identities::deletion("Role", name)),
        _ => Err(unknown_action()),
    }
}
