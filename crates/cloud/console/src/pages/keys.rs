//! Searching and creating KMS keys.

use askama::Template;
use casemate_aws_wire::{Code, Error, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::aliases;
use super::content::Content;
use super::key_metadata::{Described, Key, usage_title};
use super::key_stores::{self, Store};
use crate::action::Outcome;
use crate::context::{Context, KMS, Pager};
use crate::services::KeyType;

/// The choice among the states that lists the keys whose imported material has an expiry.
const EXPIRING: &str = "Expiring";
const STATES: [(&str, &str); 8] = [
    ("", "Any state"),
    ("Enabled", "Enabled"),
    ("Disabled", "Disabled"),
    ("PendingDeletion", "Pending deletion"),
    ("PendingReplicaDeletion", "Pending replica deletion"),
    ("PendingImport", "Pending import"),
    ("Unavailable", "Unavailable"),
    (EXPIRING, "Material expires"),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Found {
    pub(super) keys: Vec<Entry>,
    pub(super) next_marker: Option<String>,
    total_keys: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) key_id: String,
    pub(super) aliases: Vec<String>,
    /// Unset if the principal may not describe the key.
    key_metadata: Option<Key>,
}

#[derive(Template)]
#[template(path = "keys.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    states: &'a [(&'a str, &'a str)],
    /// Unset if the search has failed.
    found: Option<&'a Found>,
    pager: Pager,
}

/// Returns the ARN or id of the key that `alias` names now. `alias` is a name or an ARN.
pub(super) async fn named_by(cx: &Context<'_>, alias: &str) -> Result<String> {
    let Some(start) = alias.find("alias/aws/") else {
        return Ok(Key::describe(cx, alias).await?.arn);
    };

    // `DescribeKey` would create an AWS managed key that does not exist yet.
    let name = &alias[start..];
    let found: Found = cx.call(KMS, "SearchKeys", json!({ "Query": name })).await?;
    let key = found.keys.into_iter().find(|key| key.aliases.iter().any(|it| it == name));
    let missing = || Error::new(Code::NotFoundException, format!("No key has the alias {name}."));
    key.map(|it| it.key_id).ok_or_else(missing)
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let state = cx.query.optional("state");
    let input = json!({
        "Query": cx.query.text("q"),
        "State": state.filter(|it| *it != EXPIRING),
        "MaterialExpires": (state == Some(EXPIRING)).then_some(true),
        "CustomKeyStoreId": cx.query.optional("store"),
        "Marker": cx.marker(),
    });
    let answer = cx.call::<Found>(KMS, "SearchKeys", input).await;

    let found = answer.as_ref().ok();
    let pager = cx.pager(found.and_then(|it| it.next_marker.as_deref()));
    let page = Content::new("Keys", &List { cx, states: &STATES, found, pager })?;
    Ok(page.rejecting(answer.err()))
}

#[derive(Template)]
#[template(path = "key_new.html")]
struct Form<'a> {
    cx: &'a Context<'a>,
    /// The title of each key usage, with the key types that have this usage.
    usages: Vec<(&'a str, &'a [KeyType])>,
    stores: Vec<Store>,
    has_external_store: bool,
}

pub(super) async fn form(cx: &Context<'_>) -> Result<Content> {
    // A principal who may not list key stores can still create a key outside them.
    let mut stores =
        key_stores::describe(cx).await.map(|it| it.custom_key_stores).unwrap_or_default();
    stores.retain(|store| store.state().is("CONNECTED"));
    let has_external_store = stores.iter().any(|store| store.xks_proxy_configuration.is_some());

    let usages = cx.key_types().chunk_by(|a, b| a.usage == b.usage);
    let usages = usages.map(|types| (usage_title(types[0].usage), types)).collect();
    Content::new("Create a key", &Form { cx, usages, stores, has_external_store })
}

pub(super) async fn create(cx: &Context<'_>) -> Result<Outcome> {
    let form = cx.form;
    let (usage, spec) = form.text("type").split_once(' ').unzip();
    let (store, alias) = (form.optional("store"), form.optional("alias").map(aliases::full_name));

    // The alias is checked first. Deleting a key takes at least a week, so an invalid or taken
    // alias must not leave an unwanted key behind.
    if let Some(name) = &alias {
        cx.call::<IgnoredAny>(KMS, "ValidateAlias", json!({ "AliasName": name })).await?;
    }

    let (xks_key_id, is_imported) =
        (form.optional("xks_key_id"), form.text("material") == "import");
    let origin = match (is_imported, store, xks_key_id) {
        (true, None, None) => Some("EXTERNAL"),
        (true, ..) => {
            return Err(Error::validation("Material cannot be imported into a custom key store."));
        }
        (false, _, Some(_)) => Some("EXTERNAL_KEY_STORE"),
        (false, _, None) => store.map(|_| "AWS_CLOUDHSM"),
    };

    let input = json!({
        "Description": form.optional("description"),
        "KeySpec": spec,
        "KeyUsage": usage,
        "CustomKeyStoreId": store,
        "XksKeyId": xks_key_id,
        "Origin": origin,
    });
    let Described { key_metadata: key } = cx.write(KMS, "CreateKey", input, None).await?;

    let (mut tab, mut done) = (if is_imported { "/import" } else { "" }, "CreateKey");
    if let Some(name) = alias {
        let input = json!({ "AliasName": name, "TargetKeyId": key.key_id });
        if cx.call::<IgnoredAny>(KMS, "CreateAlias", input).await.is_err() {
            (tab, done) = ("", "CreateKeyOnly");
        }
    }

    Ok(Outcome::Done(format!("{}/keys/{}{tab}", cx.base, key.key_id), done))
}
