//! The list of custom key stores, and the forms that create them. As in the API, a CloudHSM key
//! store needs the password of `kmsuser`, and an external key store the credential of its XKS
//! proxy.

use askama::Template;
use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::{Value, json};

use super::clusters::{self, Cluster};
use super::content::Content;
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::fields::Fields;
use crate::format::{State, Time};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Stores {
    pub(super) custom_key_stores: Vec<Store>,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Store {
    pub(super) custom_key_store_id: String,
    pub(super) custom_key_store_name: String,
    pub(super) connection_state: State,
    pub(super) connection_error_code: Option<State>,
    /// Set if the cluster is deleted or has no active HSM, which does not change the state.
    outage: Option<State>,
    /// Unset if the principal may not list keys.
    pub(super) key_count: Option<u64>,
    pub(super) cloud_hsm_cluster_id: Option<String>,
    /// Set for an external key store.
    pub(super) xks_proxy_configuration: Option<Proxy>,
    pub(super) creation_date: Time,
}

impl Store {
    /// The connection's state, except that a store without a working cluster is not `CONNECTED`.
    pub(super) fn state(&self) -> State {
        if self.outage.is_some() && self.connection_state.is("CONNECTED") {
            return State::new("NOT_WORKING");
        }
        self.connection_state.clone()
    }

    /// Says why the store's keys cannot be used, and what to do.
    pub(super) fn fault(&self) -> Option<String> {
        let code = self.outage.as_ref().or(self.connection_error_code.as_ref())?;
        let advice = if code.is("CLUSTER_NOT_FOUND") {
            "Its cluster is deleted, so its keys' material exists only in backups, which expire. \
             Restore a backup, and move the disconnected key store to the new cluster."
        } else if code.is("INSUFFICIENT_CLOUDHSM_HSMS") {
            "Its cluster has no active HSM. Add one. If the cluster has no HSM at all, its keys' \
             material exists only in backups."
        } else if self.cloud_hsm_cluster_id.is_some()
            && (code.is("INVALID_CREDENTIALS") || code.is("USER_LOCKED_OUT"))
        {
            "KMS cannot log in as kmsuser. Disconnect the key store, give kmsuser a new password \
             in the cluster, and enter that one."
        } else {
            return Some(format!(
                "{code}. Disconnect the key store, correct the cause, and connect it again."
            ));
        };
        Some(advice.into())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Proxy {
    pub(super) uri_endpoint: String,
    pub(super) uri_path: String,
    pub(super) access_key_id: String,
}

#[derive(Template)]
#[template(path = "key_stores.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    stores: Vec<Store>,
    pager: Pager,
}

#[derive(Template)]
#[template(path = "key_store_new.html")]
struct Form<'a> {
    cx: &'a Context<'a>,
    clusters: Vec<Cluster>,
}

#[derive(Template)]
#[template(path = "key_store_external.html")]
struct ExternalForm<'a> {
    cx: &'a Context<'a>,
}

async fn page(cx: &Context<'_>, marker: Option<&str>) -> Result<Stores> {
    cx.call(KMS, "DescribeCustomKeyStores", json!({ "Marker": marker })).await
}

/// Every key store of the region.
pub(super) async fn describe(cx: &Context<'_>) -> Result<Stores> {
    let mut all = page(cx, None).await?;
    while let Some(marker) = all.next_marker.take() {
        let next = page(cx, Some(&marker)).await?;
        all.custom_key_stores.extend(next.custom_key_stores);
        all.next_marker = next.next_marker;
    }
    Ok(all)
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let Stores { custom_key_stores: stores, next_marker } = page(cx, cx.marker()).await?;
    Content::new("Custom key stores", &List { cx, stores, pager: cx.pager(next_marker.as_deref()) })
}

pub(super) async fn form(cx: &Context<'_>) -> Result<Content> {
    let clusters = clusters::in_states(cx, &["ACTIVE"]).await?;
    Content::new("Create a custom key store", &Form { cx, clusters })
}

pub(super) fn external_form(cx: &Context<'_>) -> Result<Content> {
    Content::new("Create an external key store", &ExternalForm { cx })
}

pub(super) fn credential(form: &Fields) -> Value {
    json!({
        "AccessKeyId": form.text("proxy_access_key_id"),
        "RawSecretAccessKey": form.text("proxy_secret"),
    })
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    let form = cx.form;
    let input = match form.text("action") {
        "create" => json!({
            "CustomKeyStoreName": form.text("name"),
            "CloudHsmClusterId": form.text("cluster"),
            "TrustAnchorCertificate": form.lines("trust_anchor"),
            "KeyStorePassword": form.verbatim("kmsuser_password"),
        }),
        "create-external" => json!({
            "CustomKeyStoreName": form.text("name"),
            "CustomKeyStoreType": "EXTERNAL_KEY_STORE",
            "XksProxyConnectivity": "PUBLIC_ENDPOINT",
            "XksProxyUriEndpoint": form.text("endpoint"),
            "XksProxyUriPath": form.text("path"),
            "XksProxyAuthenticationCredential": credential(form),
        }),
        _ => return Err(unknown_action()),
    };
    let action = Action::new(KMS, "CreateCustomKeyStore", input);
    Ok(action.open_created("key-stores", "/CustomKeyStoreId"))
}
