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
    cloud_hsm_cluster_id: Option<String>,
    /// Set for an external key store.
    pub(super) xks_proxy_configuration: Option<Proxy>,
    creation_date: Time,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Proxy {
    uri_endpoint: String,
    uri_path: String,
    access_key_id: String,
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

fn credential(form: &Fields) -> Value {
    json!({
        "AccessKeyId": form.text("proxy_access_key_id"),
        "RawSecretAccessKey": form.text("proxy_secret"),
    })
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    let (form, id) = (cx.form, cx.form.text("store"));
    let password = form.verbatim("kmsuser_password");
    let call = |operation| Action::new(KMS, operation, json!({ "CustomKeyStoreId": id }));
    Ok(match form.text("action") {
        "create" => {
            let input = json!({
                "CustomKeyStoreName": form.text("name"),
                "CloudHsmClusterId": form.text("cluster"),
                "TrustAnchorCertificate": form.lines("trust_anchor"),
                "KeyStorePassword": password,
            });
            Action::new(KMS, "CreateCustomKeyStore", input).open("key-stores")
        }
        "create-external" => {
            let input = json!({
                "CustomKeyStoreName": form.text("name"),
                "CustomKeyStoreType": "EXTERNAL_KEY_STORE",
                "XksProxyConnectivity": "PUBLIC_ENDPOINT",
                "XksProxyUriEndpoint": form.text("endpoint"),
                "XksProxyUriPath": form.text("path"),
                "XksProxyAuthenticationCredential": credential(form),
            });
            Action::new(KMS, "CreateCustomKeyStore", input).open("key-stores")
        }
        "proxy" => {
            let given =
                form.optional("proxy_access_key_id").or_else(|| form.optional("proxy_secret"));
            let input = json!({
                "CustomKeyStoreId": id,
                "XksProxyUriEndpoint": form.optional("endpoint"),
                "XksProxyUriPath": form.optional("path"),
                "XksProxyAuthenticationCredential": given.map(|_| credential(form)),
            });
            Action::new(KMS, "UpdateCustomKeyStore", input)
        }
        "password" => {
            let input = json!({ "CustomKeyStoreId": id, "KeyStorePassword": password });
            Action::new(KMS, "UpdateCustomKeyStore", input)
        }
        "connect" => call("ConnectCustomKeyStore"),
        "disconnect" => call("DisconnectCustomKeyStore").confirm(
            "Disconnect key store",
            id,
            "Its keys are unavailable, and nothing that they protect can be decrypted, until you \
             connect it again.",
        ),
        "delete" => {
            let consequence = "KMS forgets the key store and its password or credential. The \
                               cluster or key manager is kept. A key store that still has keys \
                               cannot be deleted.";
            call("DeleteCustomKeyStore").confirm("Delete key store", id, consequence).by_typing()
        }
        _ => return Err(unknown_action()),
    })
}
