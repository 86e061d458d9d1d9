//! One IAM user with its access keys.

use askama::Template;
use casemate_aws_wire::{Region, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use super::identities::{self, Identity};
use super::permissions::Permissions;
use crate::action::{Action, unknown_action};
use crate::context::{Context, IAM};
use crate::format::{State, Time};
use crate::response::not_found;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Described {
    user: Identity,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AccessKeys {
    access_key_metadata: Vec<AccessKey>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AccessKey {
    access_key_id: String,
    status: State,
    create_date: Time,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tracked {
    access_key_last_used: LastUse,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LastUse {
    last_used_date: Option<Time>,
    service_name: String,
    region: Region,
}

#[derive(Template)]
#[template(path = "user.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    name: &'a str,
    user: Option<Identity>,
    keys: Result<Vec<(AccessKey, Result<LastUse>)>>,
    permissions: Permissions,
    /// The id and the secret of the access key that this request has created.
    created: Option<(&'a str, &'a str)>,
}

impl Page<'_> {
    fn has_keys(&self) -> bool {
        self.keys.as_ref().is_ok_and(|it| !it.is_empty())
    }
}

async fn access_keys(cx: &Context<'_>, name: &str) -> Result<Vec<(AccessKey, Result<LastUse>)>> {
    let listed: AccessKeys = cx.call(IAM, "ListAccessKeys", json!({ "UserName": name })).await?;
    let mut keys = Vec::new();
    for key in listed.access_key_metadata {
        let input = json!({ "AccessKeyId": key.access_key_id });
        let used = cx.call::<Tracked>(IAM, "GetAccessKeyLastUsed", input).await;
        keys.push((key, used.map(|it| it.access_key_last_used)));
    }
    Ok(keys)
}

pub(super) async fn show(cx: &Context<'_>, reply: &Value) -> Result<Content> {
    let name = cx.query.optional("name").ok_or_else(not_found)?;
    let member = |name: &str| reply["AccessKey"][name].as_str();
    let created = member("AccessKeyId").zip(member("SecretAccessKey"));

    let keys = access_keys(cx, name).await;
    let user = match cx.call::<Described>(IAM, "GetUser", json!({ "UserName": name })).await {
        // The page fails only if it has nothing to show. In particular, an error must not hide a
        // new access key's secret, which cannot be read again.
        Err(error) if keys.is_err() && created.is_none() => return Err(error),
        described => described.map(|it| it.user),
    };

    let permissions = Permissions::read(cx, ("User", name), user.as_ref()).await;
    Content::new(name, &Page { cx, name, user: user.ok(), keys, permissions, created })
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    let (name, id) = (cx.query.optional("name").ok_or_else(not_found)?, cx.form.text("key"));
    let call = |operation, status: Option<&str>| {
        Action::new(
            IAM,
            operation,
            json!({ "UserName": name, "AccessKeyId": id, "Status": status }),
        )
    };

    let subject = &format!("{id} of the user {name}");

    Ok(match cx.form.text("action") {
        "create" => Action::new(IAM, "CreateAccessKey", json!({ "UserName": name })).stay(),
        "activate" => call("UpdateAccessKey", Some("Active")),
        "deactivate" => call("UpdateAccessKey", Some("Inactive")).confirm(
            "Deactivate access key",
            subject,
            "Calls and console sessions with this access key fail until you activate it again. \
             Temporary credentials that it has obtained stay valid.",
        ),
        "delete" => call("DeleteAccessKey", None).confirm(
            "Delete access key",
            subject,
            "It cannot be activated again. Temporary credentials that it has obtained stay valid.",
        ),
        "delete-user" => identities::deletion("User", name),
        _ => return Err(unknown_action()),
    })
}
