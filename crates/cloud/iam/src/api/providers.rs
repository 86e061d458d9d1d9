//! The IAM operations on an account's OpenID Connect (OIDC) providers.

use std::collections::BTreeSet;

use casemate_aws_wire::{
    AccountId, Arn, Code, Error, Result, Text, Timestamp, UnixMillis, input, validate,
};
use casemate_database::{Reads, Record as _};
use serde_json::{Value, json};

use super::input::{
    NoMembers, Tag, check_quota, remove_tags, replace_tags, requested_tags, tag_keys,
};
use super::request::{Conditions, Outcome, Request};
use super::view;
use crate::federation::Provider;
use crate::limits::{CLIENT_IDS_PER_PROVIDER, THUMBPRINTS_PER_PROVIDER};

type ProviderArn = Text<20, 2048>;

input! {
    struct Create {
        url: Text<1, 255>,
        client_i_d_list: Option<Vec<Text<1, 255>>>,
        thumbprint_list: Option<Vec<String>>,
        tags: Option<Vec<Tag>>,
    }
    struct Named { open_i_d_connect_provider_arn: ProviderArn }
    struct ClientId { open_i_d_connect_provider_arn: ProviderArn, client_i_d: Text<1, 255> }
    struct Thumbprints { open_i_d_connect_provider_arn: ProviderArn, thumbprint_list: Vec<String> }
    struct Tagging { open_i_d_connect_provider_arn: ProviderArn, tags: Vec<Tag> }
    struct Untagging { open_i_d_connect_provider_arn: ProviderArn, tag_keys: Vec<String> }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidInput, message)
}

fn tag_list(provider: &Provider) -> Vec<Value> {
    provider.tags.iter().map(view::tag).collect()
}

fn insert_client_id(provider: &mut Provider, id: String) -> Result<()> {
    provider.client_ids.insert(id);
    let count = provider.client_ids.len();
    check_quota("ClientIdsPerOpenIdConnectProvider", count, CLIENT_IDS_PER_PROVIDER)
}

fn thumbprints(list: Option<Vec<String>>) -> Result<Vec<String>> {
    let list = list.unwrap_or_default();
    if list.len() > THUMBPRINTS_PER_PROVIDER {
        return Err(invalid(format!(
            "A provider has at most {THUMBPRINTS_PER_PROVIDER} thumbprints."
        )));
    }
    list.iter().try_for_each(|it| validate::length("thumbprintList", it.len(), 40..=40))?;
    Ok(list)
}

/// Authorizes the operation on the provider `arn`, and then returns the provider that the lookup
/// has `found`, or fails if there is none.
fn authorized(
    request: &Request<'_>,
    arn: &str,
    found: Option<Provider>,
    conditions: Conditions<'_>,
) -> Result<Provider> {
    let found = found.filter(|provider| provider.arn() == arn);
    let resource_tags = found.as_ref().map(|provider| &provider.tags);
    request.authorize(arn, Conditions { resource_tags, ..conditions })?;
    let missing = || {
        Error::new(Code::NoSuchEntity, format!("OpenIDConnect Provider not found for arn {arn}"))
    };
    found.ok_or_else(|| missing().with_status(404))
}

async fn target(request: &Request<'_>, arn: &str, conditions: Conditions<'_>) -> Result<Provider> {
    let parts = Arn::parse(arn)
        .and_then(|arn| Some((arn.account, arn.resource.strip_prefix("oidc-provider/")?)));
    let (account, name) =
        parts.ok_or_else(|| invalid("This is not the ARN of an OIDC provider."))?;

    let mut found = None;
    if account == request.account() && !name.contains(char::is_control) {
        found = request.iam.database.get(&Provider::key(&AccountId::new(account), name)).await?;
    }
    authorized(request, arn, found, conditions)
}

/// Authorizes and commits a change to the provider `arn`. `edit` returns the provider as it should
/// be stored, or `None` to delete it.
async fn change(
    request: &Request<'_>,
    arn: &str,
    conditions: Conditions<'_>,
    edit: impl FnOnce(Provider) -> Result<Option<Provider>>,
) -> Result<Outcome> {
    // Authorize once before taking the write lock, so that a refused call never takes it.
    let id = target(request, arn, conditions).await?.id();

    let mut transaction = request.begin(Reads::default().record::<Provider>(&id)).await?;
    match edit(authorized(request, arn, transaction.get(&id).await?, conditions)?)? {
        Some(provider) => transaction.put(&provider).await?,
        None => transaction.delete::<Provider>(&id).await?,
    }
    request.commit(transaction, json!({})).await.map(Outcome::Done)
}

/// Creates a provider. Providers need no quota, because an account can have only one for each
/// issuer that the operator has permitted.
pub(super) async fn create(request: &Request<'_>, input: Create) -> Result<Outcome> {
    let url = &*input.url;
    let name = url.strip_prefix("https://");
    let mut provider = Provider {
        account: request.account().clone(),
        name: name.ok_or_else(|| invalid("The URL must begin with https://."))?.into(),
        client_ids: BTreeSet::new(),
        thumbprints: thumbprints(input.thumbprint_list)?,
        tags: requested_tags(input.tags)?,
        created: UnixMillis::now(),
    };

    let arn = provider.arn();
    request.authorize_creation("TagOpenIDConnectProvider", &arn, &provider.tags, None)?;

    let unsupported = ["ContextProvider", "IdentityCenterInstanceArn"];
    if request.params.iter().any(|(name, _)| unsupported.iter().any(|it| name.starts_with(it))) {
        return Err(invalid("IAM Identity Center is not supported."));
    }
    if request.iam.issuers().find(url).is_none() {
        return Err(invalid(format!(
            "The issuer {url} is not permitted. The operator can add it to oidc_issuers."
        )));
    }

    for id in input.client_i_d_list.unwrap_or_default() {
        insert_client_id(&mut provider, id.0)?;
    }

    let mut transaction = request.begin(Reads::default().record::<Provider>(provider.id())).await?;
    if transaction.get::<Provider>(&provider.id()).await?.is_some() {
        let message = format!("Provider with url {url} already exists.");
        return Err(Error::new(Code::EntityAlreadyExists, message).with_status(409));
    }
    transaction.put(&provider).await?;
    let result = json!({ "OpenIDConnectProviderArn": arn, "Tags": tag_list(&provider) });
    request.commit(transaction, result).await.map(Outcome::Done)
}

pub(super) async fn get(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let arn = &input.open_i_d_connect_provider_arn;
    let provider = target(request, arn, Conditions::default()).await?;
    Ok(Outcome::Done(json!({
        "Url": provider.name,
        "ClientIDList": provider.client_ids,
        "ThumbprintList": provider.thumbprints,
        "CreateDate": Timestamp(provider.created).iso8601(),
        "Tags": tag_list(&provider),
    })))
}

pub(super) async fn list(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let account = request.account();
    request.authorize(&format!("arn:aws:iam::{account}:oidc-provider/*"), Conditions::default())?;
    let providers = request.iam.database.list::<Provider>(account).await?;
    let list = Vec::from_iter(providers.iter().map(|provider| json!({ "Arn": provider.arn() })));
    Ok(Outcome::Done(json!({ "OpenIDConnectProviderList": list })))
}

pub(super) async fn list_tags(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let arn = &input.open_i_d_connect_provider_arn;
    request.tag_page(&target(request, arn, Conditions::default()).await?.tags)
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Outcome> {
    change(request, &input.open_i_d_connect_provider_arn, Conditions::default(), |_| Ok(None)).await
}

pub(super) async fn add_client_id(request: &Request<'_>, input: ClientId) -> Result<Outcome> {
    let edit = |mut provider| {
        insert_client_id(&mut provider, input.client_i_d.0)?;
        Ok(Some(provider))
    };
    change(request, &input.open_i_d_connect_provider_arn, Conditions::default(), edit).await
}

pub(super) async fn remove_client_id(request: &Request<'_>, input: ClientId) -> Result<Outcome> {
    let edit = |mut provider: Provider| {
        provider.client_ids.remove(&input.client_i_d.0);
        Ok(Some(provider))
    };
    change(request, &input.open_i_d_connect_provider_arn, Conditions::default(), edit).await
}

pub(super) async fn update_thumbprints(
    request: &Request<'_>,
    input: Thumbprints,
) -> Result<Outcome> {
    let thumbprints = thumbprints(Some(input.thumbprint_list))?;
    let edit = |provider| Ok(Some(Provider { thumbprints, ..provider }));
    change(request, &input.open_i_d_connect_provider_arn, Conditions::default(), edit).await
}

pub(super) async fn tag(request: &Request<'_>, input: Tagging) -> Result<Outcome> {
    let added = requested_tags(Some(input.tags))?;
    let edit = |mut provider: Provider| {
        replace_tags(&mut provider.tags, &added)?;
        Ok(Some(provider))
    };
    let conditions = Conditions { added_tags: Some(&added), ..Conditions::default() };
    change(request, &input.open_i_d_connect_provider_arn, conditions, edit).await
}

pub(super) async fn untag(request: &Request<'_>, input: Untagging) -> Result<Outcome> {
    let removed = tag_keys("tagKeys", input.tag_keys)?;
    let edit = |mut provider: Provider| {
        remove_tags(&mut provider.tags, &removed);
        Ok(Some(provider))
    };
    let conditions = Conditions { removed_tag_keys: Some(&removed), ..Conditions::default() };
    change(request, &input.open_i_d_connect_provider_arn, conditions, edit).await
}
