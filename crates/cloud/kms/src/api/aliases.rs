//! The operations on aliases. Changing an alias needs permission on the alias and on each key
//! involved.

use std::collections::BTreeMap;

use casemate_aws_wire::{Code, Error, Output, Result, Timestamp, UnixMillis, validate};
use casemate_database::{Reads, Record, Transaction};
use casemate_iam::Quota;
use serde_json::json;

use crate::errors::{ensure, limit_exceeded, not_found};
use crate::model::arn;
use crate::model::key::Key;
use crate::model::records::Alias;
use crate::request::{PREDEFINED, Permission, Request, page};
use crate::storage;
use crate::wire::{KeyId, Limit, Marker, Text, input};

input! {
    struct Point { alias_name: Text<1, 256>, target_key_id: KeyId }
    struct Named { alias_name: Text<1, 256> }
    struct List { key_id: Option<KeyId>, marker: Marker, limit: Limit }
}

/// Checks the characters of an alias name or a grant name, which follow the same rule.
pub(super) fn check_alphabet(member: &str, name: &str) -> Result<()> {
    let valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte));
    validate::require(member, valid, "satisfy regular expression pattern: ^[a-zA-Z0-9:/_-]+$")
}

/// Validates an alias name, authorizes the operation on the alias, and returns the alias's ARN.
fn authorize(request: &Request<'_>, name: &str) -> Result<String> {
    check_alphabet("aliasName", name)?;
    let suffix = name.strip_prefix("alias/").ok_or_else(|| {
        Error::validation(
            "Alias must start with the prefix \"alias/\". Please see \
             https://docs.aws.amazon.com/kms/latest/developerguide/kms-alias.html",
        )
    })?;
    ensure(!suffix.is_empty() && !suffix.contains(':'), || {
        Error::new(Code::InvalidAliasNameException, format!("{name} is not a valid alias."))
    })?;
    ensure(!suffix.starts_with("aws/"), || {
        Error::new(Code::NotAuthorizedException, "The prefix alias/aws/ is reserved.")
    })?;

    let arn = arn(request.call.region, request.account(), name);
    request.authorize_account(&arn, None, Permission::default())?;
    Ok(arn)
}

async fn attach(
    request: &Request<'_>,
    tx: &mut Transaction,
    key: &Key,
    name: &str,
    created: UnixMillis,
) -> Result<()> {
    let mut key = storage::reload(tx, key).await?;
    let quota = request.call.caller.quota(Quota::AliasesPerKey, request.kms.quotas.aliases_per_key);
    key.require_not_deleting()?;
    ensure(key.aliases.len() < quota, || {
        limit_exceeded(format!("A KMS key has at most {quota} aliases."))
    })?;

    storage::attach_alias(tx, &mut key, name, created).await?;
    storage::save(tx, &mut key).await
}

/// Authorizes the operation on the alias's key, and begins a transaction that removes the alias.
async fn detach(
    request: &Request<'_>,
    arn: &str,
    reads: Reads,
) -> Result<(Transaction, Alias, Key)> {
    let missing = || not_found(format!("Alias {arn} is not found."));
    let seen = request.kms.database.get::<Alias>(arn).await?.ok_or_else(missing)?;
    let key = request.key(&seen.key_id).await?;

    let reads = reads.and(storage::reads(&key)).record::<Alias>(arn);
    let mut tx = request.join(request.account(), reads).await?;
    let alias = tx.get::<Alias>(arn).await?.ok_or_else(missing)?;
    // The caller was authorized only for the key that the alias had a moment ago.
    ensure(alias.key_id == seen.key_id, || {
        Error::unavailable("The alias changed while the call was in progress. Try again.")
    })?;

    ensure(request.call.origin.replaced.is_none_or(|shown| shown == alias.key_id), || {
        let message = "The alias has moved to another key meanwhile, so nothing was changed.";
        Error::new(Code::ConflictException, message)
    })?;

    let mut key = storage::reload(&mut tx, &key).await?;
    key.aliases.remove(&alias.name);
    storage::save(&mut tx, &mut key).await?;
    tx.delete::<Alias>(arn).await?;
    Ok((tx, alias, key))
}

fn require_free(existing: Option<&Alias>) -> Result<()> {
    existing.map_or(Ok(()), |alias| {
        let message = format!("An alias with the name {} already exists", alias.id());
        Err(Error::new(Code::AlreadyExistsException, message))
    })
}

/// `ValidateAlias`, for the console: runs those checks of `CreateAlias` that need no key.
pub(super) async fn validate(request: &Request<'_>, input: Named) -> Result<Output> {
    let arn = authorize(request, &input.alias_name)?;
    require_free(request.kms.database.get::<Alias>(&arn).await?.as_ref())?;
    request.reply_empty()
}

pub(super) async fn create(request: &Request<'_>, input: Point) -> Result<Output> {
    let arn = authorize(request, &input.alias_name)?;
    let key = request.key(&input.target_key_id).await?;

    let reads = Reads::default().record::<Alias>(&arn).likely_absent();
    let mut tx = request.join(request.account(), reads.and(storage::reads(&key))).await?;
    require_free(tx.get::<Alias>(&arn).await?.as_ref())?;
    attach(request, &mut tx, &key, &input.alias_name, UnixMillis::now()).await?;
    request.commit_for(tx, &key.arn).await?;
    request.reply_empty()
}

pub(super) async fn update(request: &Request<'_>, input: Point) -> Result<Output> {
    let arn = authorize(request, &input.alias_name)?;
    let new = request.key(&input.target_key_id).await?;
    let (mut tx, alias, old) = detach(request, &arn, storage::reads(&new)).await?;

    let kind = |key: &Key| (key.usage, key.spec.pair().is_some());
    ensure(kind(&old) == kind(&new), || {
        Error::validation("The current and the new key must have the same type and key usage.")
    })?;

    attach(request, &mut tx, &new, &alias.name, alias.created).await?;
    request.commit_for(tx, &new.arn).await?;
    request.reply_empty()
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Output> {
    let arn = authorize(request, &input.alias_name)?;
    let (tx, _, key) = detach(request, &arn, Reads::default()).await?;
    request.commit_for(tx, &key.arn()).await?;
    request.reply_empty()
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 50, 100)?;
    let database = &request.kms.database;
    request.authorize_operation()?;

    let aliases: Vec<Alias> = if let Some(name) = &input.key_id {
        let key = request.find(name).await?.key;
        let arns = key.aliases.iter().map(|name| arn(&key.region, &key.account, name));
        database.get_many(&Vec::from_iter(arns)).await?
    } else {
        database.page(&request.scope(), &page.after, page.limit + 1).await?
    };

    let entry = |alias: &Alias| {
        json!({
            "AliasName": alias.name,
            "AliasArn": alias.id(),
            "TargetKeyId": alias.key_id,
            "CreationDate": Timestamp(alias.created),
            "LastUpdatedDate": Timestamp(alias.updated),
        })
    };

    let mut entries = BTreeMap::new();
    // The API also lists the predefined aliases that have no key yet, but the console does not.
    for service in
        PREDEFINED.iter().filter(|_| input.key_id.is_none() && !request.call.origin.console)
    {
        let name = format!("alias/aws/{service}");
        let arn = arn(request.call.region, request.account(), &name);
        entries.insert(arn.clone(), json!({ "AliasName": name, "AliasArn": arn }));
    }
    entries.extend(aliases.iter().map(|alias| (alias.id(), entry(alias))));
    request.reply_page("Aliases", &page, entries)
}
