//! An account's OIDC providers: which permitted issuers it trusts, and for which audiences.

use std::collections::BTreeSet;

use casemate_aws_wire::{
    Arn, Error, PageRequest, Params, Result, Tags, Timestamp, add_tags, now_millis, validate,
};
use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::input::{check_quota, removed_tag_keys, requested_tags};
use crate::limits::{CLIENT_IDS_PER_PROVIDER, THUMBPRINTS_PER_PROVIDER};
use crate::policy::{Access, same_key, tag_context};
use crate::{Call, Iam};

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-oidc", migrations: &[Migration::Tables(&[Provider::TABLE])] };

/// The parameters of all operations. Events omit any other.
const PARAMETERS: &[&str] = &[
    "ClientID",
    "ClientIDList.member.N",
    "Marker",
    "MaxItems",
    "OpenIDConnectProviderArn",
    "TagKeys.member.N",
    "Tags.member.N.Key",
    "Tags.member.N.Value",
    "ThumbprintList.member.N",
    "Url",
];

#[derive(Serialize, Deserialize)]
pub(super) struct Provider {
    pub(super) account: String,
    /// The URL without `https://`, as in the ARN and in condition keys.
    pub(super) name: String,
    pub(super) client_ids: BTreeSet<String>,
    /// Only stored: the operator decides which certificates an issuer may have.
    thumbprints: Vec<String>,
    tags: Tags,
    created: i64,
}

impl Record for Provider {
    const TABLE: &'static str = "iam_oidc_providers";

    fn id(&self) -> String {
        Self::key(&self.account, &self.name)
    }

    fn scope(&self) -> String {
        self.account.clone()
    }
}

impl Provider {
    /// The record id. URLs that differ in a final slash name one issuer.
    pub(super) fn key(account: &str, name: &str) -> String {
        format!("{account}/{}", name.strip_suffix('/').unwrap_or(name))
    }

    pub(super) fn arn(&self) -> String {
        format!("arn:aws:iam::{}:oidc-provider/{}", self.account, self.name)
    }

    fn tag_list(&self) -> Vec<Value> {
        self.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect()
    }

    fn add_client_id(&mut self, id: &str) -> Result<()> {
        validate::length("clientID", id.chars().count(), 1..=255)?;
        self.client_ids.insert(id.into());
        check_quota(
            "ClientIdsPerOpenIdConnectProvider",
            self.client_ids.len(),
            CLIENT_IDS_PER_PROVIDER,
        )
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new("InvalidInput", message)
}

fn thumbprints(params: &Params) -> Result<Vec<String>> {
    let list = params.strings("ThumbprintList.member");
    if list.len() > THUMBPRINTS_PER_PROVIDER {
        return Err(invalid(format!(
            "A provider has at most {THUMBPRINTS_PER_PROVIDER} thumbprints."
        )));
    }
    list.iter().try_for_each(|it| validate::length("thumbprintList", it.len(), 40..=40))?;
    Ok(list.into_iter().map(Into::into).collect())
}

fn authorize(call: &Call<'_>, action: &str, arn: &str, own: &Tags, requested: &Tags) -> Result<()> {
    let context = |key: &str| match action {
        "UntagOpenIDConnectProvider" if key.starts_with("aws:requesttag/") => Vec::new(),
        _ => tag_context(key, own, requested),
    };
    call.authorize(&Access { context: &context, ..Access::new(&format!("iam:{action}"), arn) })
}

/// The record id of the provider that the request names, if it can be one of the caller's.
fn target_id(call: &Call<'_>, params: &Params) -> Result<Option<String>> {
    let text = params.required("OpenIDConnectProviderArn")?;
    validate::length("openIDConnectProviderArn", text.len(), 20..=2048)?;
    let parts = Arn::parse(text)
        .and_then(|arn| Some((arn.account, arn.resource.strip_prefix("oidc-provider/")?)));
    let (account, name) =
        parts.ok_or_else(|| invalid("This is not the ARN of an OIDC provider."))?;
    let possible = account == call.caller.account && !name.contains(char::is_control);
    Ok(possible.then(|| Provider::key(account, name)))
}

/// Authorizes the operation on the provider that [`target_id`] has found.
fn authorized(call: &Call<'_>, params: &Params, found: Option<Provider>) -> Result<Provider> {
    let arn = params.required("OpenIDConnectProviderArn")?;
    let found = found.filter(|provider| provider.arn() == arn);
    let requested = match call.operation {
        "TagOpenIDConnectProvider" => requested_tags(params)?,
        "UntagOpenIDConnectProvider" => {
            removed_tag_keys(params)?.into_iter().map(|key| (key.into(), String::new())).collect()
        }
        _ => Tags::new(),
    };
    let none = Tags::new();
    authorize(call, call.operation, arn, found.as_ref().map_or(&none, |it| &it.tags), &requested)?;
    let missing =
        || Error::new("NoSuchEntity", format!("OpenIDConnect Provider not found for arn {arn}"));
    found.ok_or_else(|| missing().with_status(404))
}

fn list_tags(provider: &Provider, params: &Params) -> Result<Value> {
    let page = PageRequest::new(params.get("Marker"), params.parsed("MaxItems")?, 1000)?;
    let key = |tag: &Value| tag["Key"].as_str().unwrap_or_default().to_owned();
    let (tags, marker) = page.select(provider.tag_list(), key);
    Ok(json!({ "Tags": tags, "IsTruncated": marker.is_some(), "Marker": marker }))
}

/// Returns the provider as it should be stored, or `None` to delete it.
type Change = fn(Provider, &Params) -> Result<Option<Provider>>;

fn find_change(operation: &str) -> Option<Change> {
    Some(match operation {
        "DeleteOpenIDConnectProvider" => |_, _| Ok(None),
        "AddClientIDToOpenIDConnectProvider" => |mut provider, params| {
            provider.add_client_id(params.required("ClientID")?)?;
            Ok(Some(provider))
        },
        "RemoveClientIDFromOpenIDConnectProvider" => |mut provider, params| {
            provider.client_ids.remove(params.required("ClientID")?);
            Ok(Some(provider))
        },
        "UpdateOpenIDConnectProviderThumbprint" => {
            |provider, params| Ok(Some(Provider { thumbprints: thumbprints(params)?, ..provider }))
        }
        "TagOpenIDConnectProvider" => |mut provider, params| {
            let added = requested_tags(params)?;
            provider.tags.retain(|key, _| !added.keys().any(|new| same_key(new, key)));
            Ok(Some(Provider { tags: add_tags(provider.tags, &added)?, ..provider }))
        },
        "UntagOpenIDConnectProvider" => |mut provider, params| {
            let removed = removed_tag_keys(params)?;
            provider.tags.retain(|key, _| !removed.iter().any(|other| same_key(other, key)));
            Ok(Some(provider))
        },
        _ => return None,
    })
}

impl Iam {
    pub(crate) async fn call_on_providers(&self, call: &Call<'_>) -> Result<Value> {
        let params = &call.input.params()?;
        call.record_query(params, PARAMETERS);
        match call.operation {
            "CreateOpenIDConnectProvider" => self.create_provider(call, params).await,
            "ListOpenIDConnectProviders" => self.list_providers(call).await,
            "ListOpenIDConnectProviderTags" => {
                list_tags(&self.provider(call, params).await?, params)
            }
            "GetOpenIDConnectProvider" => {
                let provider = self.provider(call, params).await?;
                Ok(json!({
                    "Url": provider.name,
                    "ClientIDList": provider.client_ids,
                    "ThumbprintList": provider.thumbprints,
                    "CreateDate": Timestamp(provider.created).iso8601(),
                    "Tags": provider.tag_list(),
                }))
            }
            other => {
                let change = find_change(other).ok_or_else(|| Error::unknown_operation(other))?;
                self.change_provider(call, params, change).await
            }
        }
    }

    async fn provider(&self, call: &Call<'_>, params: &Params) -> Result<Provider> {
        let found = match target_id(call, params)? {
            Some(id) => self.database.get(&id).await?,
            None => None,
        };
        authorized(call, params, found)
    }

    async fn list_providers(&self, call: &Call<'_>) -> Result<Value> {
        let (account, none) = (&call.caller.account, &Tags::new());
        authorize(
            call,
            call.operation,
            &format!("arn:aws:iam::{account}:oidc-provider/*"),
            none,
            none,
        )?;
        let providers = self.database.list::<Provider>(account).await?;
        let list =
            Vec::from_iter(providers.iter().map(|provider| json!({ "Arn": provider.arn() })));
        Ok(json!({ "OpenIDConnectProviderList": list }))
    }

    /// An account has at most one provider for each issuer, so it needs no quota.
    async fn create_provider(&self, call: &Call<'_>, params: &Params) -> Result<Value> {
        let url = params.required("Url")?;
        validate::length("url", url.len(), 1..=255)?;
        let name = url.strip_prefix("https://");
        let mut provider = Provider {
            account: call.caller.account.clone(),
            name: name.ok_or_else(|| invalid("The URL must begin with https://."))?.into(),
            client_ids: BTreeSet::new(),
            thumbprints: thumbprints(params)?,
            tags: requested_tags(params)?,
            created: now_millis(),
        };
        let arn = provider.arn();
        authorize(call, call.operation, &arn, &provider.tags, &provider.tags)?;
        if !provider.tags.is_empty() {
            authorize(call, "TagOpenIDConnectProvider", &arn, &Tags::new(), &provider.tags)?;
        }
        let for_identity_center = ["ContextProvider", "IdentityCenterInstanceArn"];
        if params.iter().any(|(name, _)| for_identity_center.iter().any(|it| name.starts_with(it)))
        {
            return Err(invalid("IAM Identity Center is not supported."));
        }
        if self.issuers().find(url).is_none() {
            return Err(invalid(format!(
                "The issuer {url} is not permitted. The operator can add it to oidc_issuers."
            )));
        }
        params
            .strings("ClientIDList.member")
            .iter()
            .try_for_each(|id| provider.add_client_id(id))?;
        let mut transaction = self.database.begin_for(&provider.account).await?;
        if transaction.get::<Provider>(&provider.id()).await?.is_some() {
            let message = format!("Provider with url {url} already exists.");
            return Err(Error::new("EntityAlreadyExists", message).with_status(409));
        }
        transaction.put(&provider).await?;
        transaction.commit().await?;
        call.record_response(&json!({ "openIDConnectProviderArn": arn }));
        Ok(json!({ "OpenIDConnectProviderArn": arn, "Tags": provider.tag_list() }))
    }

    async fn change_provider(
        &self,
        call: &Call<'_>,
        params: &Params,
        change: Change,
    ) -> Result<Value> {
        // Refused calls end here, without the write lock.
        let id = self.provider(call, params).await?.id();
        let mut transaction = self.database.begin_for(&call.caller.account).await?;
        let provider = authorized(call, params, transaction.get(&id).await?)?;
        match change(provider, params)? {
            Some(provider) => transaction.put(&provider).await?,
            None => transaction.delete::<Provider>(&id).await?,
        }
        transaction.commit().await?;
        Ok(json!({}))
    }
}
