//! A key's grants.

use std::collections::BTreeMap;

use askama::Template;
use casemate_aws_wire::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use super::aliases;
use super::content::Content;
use super::key_metadata::Key;
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::format::{self, Time};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Grants {
    grants: Vec<Grant>,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Grant {
    grant_id: String,
    name: String,
    #[serde(alias = "GranteeServicePrincipal")]
    grantee_principal: String,
    operations: Vec<String>,
    #[serde(default)]
    constraints: BTreeMap<String, Value>,
    creation_date: Time,
}

#[derive(Template)]
#[template(path = "key_grants.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    grants: Vec<Grant>,
    pager: Pager,
}

impl List<'_> {
    /// Returns the operations that can be granted on the key, each with the state of its checkbox.
    fn operations(&self) -> Vec<(&'static str, bool)> {
        let checked = self.cx.form.all("operation");
        let names = self.key.operations().chain(["DescribeKey", "CreateGrant", "RetireGrant"]);
        names.map(|name| (name, checked.contains(&name))).collect()
    }
}

pub(super) async fn show(cx: &Context<'_>, key: &Key) -> Result<Content> {
    let input = json!({ "KeyId": key.key_id, "Limit": 25, "Marker": cx.marker() });
    let Grants { grants, next_marker } = cx.call(KMS, "ListGrants", input).await?;
    Content::new("Grants", &List { cx, key, grants, pager: cx.pager(next_marker.as_deref()) })
}

/// Names the grant `id`, and says what its revocation takes away.
async fn describe(cx: &Context<'_>, key_id: &str, id: &str) -> (String, String) {
    let listed = cx.call::<Grants>(KMS, "ListGrants", json!({ "KeyId": key_id, "GrantId": id }));
    let grant = listed.await.ok().and_then(|mut it| it.grants.pop());
    let key = aliases::key_name(cx, key_id).await;
    let Some(Grant { name, grantee_principal, operations, constraints, .. }) = grant else {
        return (
            id.into(),
            format!("Its grantee loses what it allows with the key {key} at once."),
        );
    };

    let limits = constraints.iter().map(|(name, value)| format!(", for {name} {value}"));
    let consequence = format!(
        "{grantee_principal} at once loses {} with the key {key}{}. It keeps any access that other \
         grants or policies give it.",
        operations.join(", "),
        String::from_iter(limits)
    );
    let name = Some(name.as_str()).filter(|it| !it.is_empty());
    (format::named(name, &format!("{id:.16}…")), consequence)
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    match form.text("action") {
        "create" if form.all("operation").is_empty() => {
            Err(Error::validation("Choose at least one operation."))
        }
        "create" => {
            let constraints =
                form.encryption_context()?.map(|it| json!({ "EncryptionContextSubset": it }));
            let input = json!({
                "KeyId": id,
                "Name": form.optional("name"),
                "GranteePrincipal": form.text("grantee"),
                "Operations": form.all("operation"),
                "Constraints": constraints,
            });
            Ok(Action::new(KMS, "CreateGrant", input))
        }
        "revoke" => {
            let input = json!({ "KeyId": id, "GrantId": form.text("grant") });
            let (subject, consequence) = describe(cx, id, form.text("grant")).await;
            Ok(Action::new(KMS, "RevokeGrant", input).confirm(
                "Revoke grant",
                &subject,
                &consequence,
            ))
        }
        _ => Err(unknown_action()),
    }
}
