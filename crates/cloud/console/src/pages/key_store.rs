//! The page of one custom key store.

use askama::Template;
use casemate_aws_wire::Result;
use serde_json::{Value, json};

use super::clusters::{self, Cluster};
use super::content::Content;
use super::key_stores::{self, Store, Stores};
use crate::action::{Action, Stake, unknown_action};
use crate::context::{Context, KMS};
use crate::format;
use crate::response::not_found;

#[derive(Template)]
#[template(path = "key_store.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    store: &'a Store,
    is_disconnected: bool,
    /// The other active clusters. They are read only if the store can move to one of them now.
    clusters: Result<Vec<Cluster>>,
}

async fn describe(cx: &Context<'_>, id: &str) -> Result<Store> {
    let input = json!({ "CustomKeyStoreId": id });
    let mut found: Stores = cx.call(KMS, "DescribeCustomKeyStores", input).await?;
    found.custom_key_stores.pop().ok_or_else(not_found)
}

pub(super) async fn show(cx: &Context<'_>, id: &str) -> Result<Content> {
    let store = &describe(cx, id).await?;
    let is_disconnected = store.connection_state.is("DISCONNECTED");

    let mut clusters = Ok(Vec::new());
    if let Some(own) = store.cloud_hsm_cluster_id.as_ref().filter(|_| is_disconnected) {
        let others =
            |all: Vec<Cluster>| all.into_iter().filter(|it| it.cluster_id != *own).collect();
        clusters = clusters::in_states(cx, &["ACTIVE"]).await.map(others);
    }
    Content::new(&store.custom_key_store_name, &Page { cx, store, is_disconnected, clusters })
}

async fn name(cx: &Context<'_>, id: &str) -> String {
    let store = describe(cx, id).await.ok();
    format::named(store.as_ref().map(|it| it.custom_key_store_name.as_str()), id)
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    let call = |operation, mut input: Value| {
        input["CustomKeyStoreId"] = id.into();
        Action::new(KMS, operation, input)
    };
    let update = |input| call("UpdateCustomKeyStore", input);

    Ok(match form.text("action") {
        "proxy" => {
            let given =
                form.optional("proxy_access_key_id").or_else(|| form.optional("proxy_secret"));
            update(json!({
                "XksProxyUriEndpoint": form.optional("endpoint"),
                "XksProxyUriPath": form.optional("path"),
                "XksProxyAuthenticationCredential": given.map(|_| key_stores::credential(form)),
            }))
        }
        "password" => {
            update(json!({ "KeyStorePassword": form.verbatim("kmsuser_password").unwrap_or("") }))
        }
        "cluster" => update(json!({ "CloudHsmClusterId": form.text("cluster") })),
        "connect" => call("ConnectCustomKeyStore", json!({})),
        "disconnect" => {
            let consequence = "Its keys are unavailable, and nothing that they protect can be \
                               decrypted, until you connect it again.";
            let action = call("DisconnectCustomKeyStore", json!({}));
            let action = action.confirm("Disconnect key store", &name(cx, id).await, consequence);
            action.risking(Stake::KeyStore(id.into()))
        }
        "delete" => {
            let consequence = "KMS forgets the key store and its password or credential. The \
                               cluster or key manager is kept.";
            let action = call("DeleteCustomKeyStore", json!({})).open("key-stores");
            action.confirm("Delete key store", &name(cx, id).await, consequence).by_typing()
        }
        _ => return Err(unknown_action()),
    })
}
