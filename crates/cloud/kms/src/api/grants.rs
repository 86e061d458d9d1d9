//! Creating, listing, retiring and revoking grants.

use casemate_aws_wire::{Arn, Code, Error, Output, Result, Timestamp, UnixMillis, ids};
use casemate_crypto::digest::sha256;
use casemate_database::{Range, Reads, Record, Transaction};
use casemate_iam::policy::{Principal, PrincipalIds, PrincipalMatch};
use casemate_iam::{Quota, principals};
use serde_json::{Value, json};

use super::aliases::check_alphabet;
use crate::errors::{ensure, limit_exceeded, not_found, stop_dry_run};
use crate::model::algorithms::Spec;
use crate::model::grant::{
    Constraints, Grant, GrantToken, GrantTokens, RequestedConstraints, Retirable, Terms,
    is_service, service_scope,
};
use crate::model::key::Key;
use crate::model::{arn, path, root_arn, writes};
use crate::request::{Permission, Request, page};
use crate::storage;
use crate::wire::{KeyId, Limit, Marker, Text, input};

type PrincipalName = Option<Text<1, 256>>;
type ServiceName = Option<Text<1, 128>>;
type GrantId = Text<1, 128>;

input! {
    struct Create {
        key_id: KeyId,
        name: Option<Text<1, 256>>,
        grantee_principal: PrincipalName,
        grantee_service_principal: ServiceName,
        retiring_principal: PrincipalName,
        retiring_service_principal: ServiceName,
        operations: Vec<Text<1, 64>>,
        constraints: Option<RequestedConstraints>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct List {
        key_id: KeyId,
        grant_id: Option<GrantId>,
        grantee_principal: PrincipalName,
        grantee_service_principal: ServiceName,
        marker: Marker,
        limit: Limit,
    }
    struct ListRetirable {
        retiring_principal: PrincipalName,
        retiring_service_principal: ServiceName,
        marker: Marker,
        limit: Limit,
    }
    struct Retire {
        grant_token: Option<GrantToken>,
        key_id: Option<KeyId>,
        grant_id: Option<GrantId>,
        dry_run: Option<bool>,
    }
    struct Revoke { key_id: KeyId, grant_id: GrantId, dry_run: Option<bool> }
}

fn invalid_principal(name: &str) -> Error {
    Error::new(
        Code::InvalidArnException,
        format!("ARN does not refer to a valid principal: {name}"),
    )
}

/// Validates and normalizes a principal's name. An account id becomes the ARN of its root user.
fn principal_arn(name: &PrincipalName) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(None) };
    match Principal::parse(name) {
        Some(Principal::Account(account)) => Ok(Some(root_arn(&account))),
        Some(Principal::Arn(arn)) => Ok(Some(arn)),
        _ if is_service(name) => Ok(Some(name.0.clone())),
        _ => Err(invalid_principal(name)),
    }
}

fn requested_terms(request: &Request<'_>, input: &Create) -> Result<Terms> {
    let mut terms = Terms {
        name: input.name.as_deref().unwrap_or_default().into(),
        issuing_account: root_arn(request.account()),
        grantee_principal: principal_arn(&input.grantee_principal)?,
        grantee_service_principal: input.grantee_service_principal.as_deref().map(Into::into),
        retiring_principal: principal_arn(&input.retiring_principal)?,
        retiring_service_principal: input.retiring_service_principal.as_deref().map(Into::into),
        operations: input.operations.iter().map(|operation| operation.0.clone()).collect(),
        constraints: input.constraints.as_ref().map(|it| it.0.clone().normalized()),
    };
    terms.operations.sort();
    terms.operations.dedup();

    check_alphabet("name", &terms.name)?;
    let valid = |condition, message: &str| ensure(condition, || Error::validation(message));
    let to_service = terms.grantee_service_principal.is_some();
    let retiring = terms.retiring_principal.iter().chain(&terms.retiring_service_principal).count();
    let has_source = terms.constraints.iter().any(|it| it.source_arn.is_some());
    valid(!terms.operations.is_empty(), "A grant needs at least one operation.")?;
    valid(terms.grantee_principal.is_some() != to_service, "Specify exactly one grantee.")?;
    valid(retiring <= 1, "Specify at most one retiring principal.")?;
    valid(
        !to_service || (has_source && retiring == 1),
        "A grant to a service needs a SourceArn constraint and a retiring principal.",
    )?;
    Ok(terms)
}

fn conditions(terms: &Terms) -> Vec<(&str, &str)> {
    let constraints = terms.constraints.as_ref();
    let equals = constraints.and_then(|it| it.equals.as_ref()).and(Some("EncryptionContextEquals"));
    let subset = constraints.and_then(|it| it.subset.as_ref()).and(Some("EncryptionContextSubset"));
    let optional = [
        ("kms:granteeprincipal", terms.grantee_principal.as_deref()),
        ("kms:granteeserviceprincipal", terms.grantee_service_principal.as_deref()),
        ("kms:retiringprincipal", terms.retiring_principal.as_deref()),
        ("kms:retiringserviceprincipal", terms.retiring_service_principal.as_deref()),
        ("kms:grantconstraintsourcearn", constraints.and_then(|it| it.source_arn.as_deref())),
        ("kms:grantconstrainttype", equals.or(subset)),
    ];
    let operations = terms.operations.iter().map(|it| ("kms:grantoperations", it.as_str()));
    optional
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .chain(operations)
        .collect()
}

async fn check_terms(request: &Request<'_>, key: &Key, terms: &Terms) -> Result<PrincipalIds> {
    for operation in &terms.operations {
        ensure(super::is_grantable(operation, key), || {
            Error::validation(format!("{operation} is not a valid grant operation for this key."))
        })?;
    }

    let has_context = terms.constraints.iter().any(|it| it.context().is_some());
    ensure(!has_context || key.spec == Spec::Symmetric, || {
        Error::validation("Encryption context constraints require a symmetric encryption key.")
    })?;

    let names = terms.grantee_principal.iter().chain(&terms.retiring_principal);
    let names = Vec::from_iter(names.filter(|name| !is_service(name)));
    let parse = |name: &&String| Principal::parse(name).ok_or_else(|| invalid_principal(name));
    let named = names.iter().map(parse).collect::<Result<Vec<_>>>()?;
    let binding = principals::bind(&request.kms.database, &Vec::from_iter(&named)).await?;
    binding
        .first_missing
        .map_or(Ok(binding.ids), |index| Err(invalid_principal(names[index])))
}

pub(super) async fn create(request: &Request<'_>, input: Create) -> Result<Output> {
    let terms = requested_terms(request, &input)?;
    let conditions = conditions(&terms);
    let permission = Permission {
        context: terms.constraints.as_ref().and_then(Constraints::context),
        new_grant: Some(&terms),
        ..Permission::with(&conditions)
    };

    let found = request.find(&input.key_id).await?;
    let key = request.admit(found, permission, &input.grant_tokens).await?;
    key.require_enabled()?;
    let principal_ids = check_terms(request, &key, &terms).await?;
    stop_dry_run(input.dry_run)?;

    // A named grant's id is derived from its terms, which makes retries idempotent.
    let id = match input.name {
        Some(_) => hex::encode(sha256(&[key.arn.as_bytes(), json!(terms).to_string().as_bytes()])),
        None => ids::hex("", 64),
    };
    let region = key.region.clone();
    let key_id = key.id.clone();
    let key_arn = key.arn.clone();
    let grant =
        Grant { id, region, key_id, key_arn, created: UnixMillis::now(), terms, principal_ids };

    let tx = store(request, &key, &grant).await?;
    request.call.record_response(&json!({ "grantId": grant.id, "keyId": grant.key_arn }));
    request.call.commit(tx).await?;
    request.reply(json!({ "GrantId": grant.id, "GrantToken": GrantToken::new(&grant) }))
}

/// Writes a grant, unless its key's quota is exhausted. Returns the uncommitted transaction.
async fn store(request: &Request<'_>, key: &Key, grant: &Grant) -> Result<Transaction> {
    let writes = writes::save_grant(grant)?;
    let of_key = Range::scope::<Grant>(&grant.scope());
    let reads = Reads::default().written_by(&writes).likely_absent();
    let reads = reads.record::<Key>(key.id()).quota(of_key.clone());
    let mut tx = request.join(&key.account, reads).await?;
    storage::reload(&mut tx, key).await?.require_enabled()?;

    let existing = tx.get::<Grant>(&grant.id).await?;
    if existing.is_none() {
        let default = request.kms.quotas.grants_per_key;
        let quota = request.call.caller.quota_of(&key.account, Quota::GrantsPerKey, default);
        let has_room = tx.has_fewer(of_key, quota).await?;
        ensure(has_room, || limit_exceeded(format!("A KMS key has at most {quota} grants.")))?;
    }

    // An existing grant with the same terms is replaced only if a principal has been recreated
    // since.
    if existing.is_none_or(|it| it.principal_ids != grant.principal_ids) {
        tx.apply(writes).await?;
    }
    Ok(tx)
}

async fn entries(request: &Request<'_>, grants: Vec<Grant>) -> Result<Vec<(String, Value)>> {
    let mut entries = Vec::new();

    let bindings = Vec::from_iter(grants.iter().map(|grant| &grant.principal_ids));
    let deleted = principals::deleted_of_each(&request.kms.database, &bindings).await?;
    for (Grant { id, key_arn, created, mut terms, .. }, deleted) in grants.into_iter().zip(deleted)
    {
        for name in terms.grantee_principal.iter_mut().chain(&mut terms.retiring_principal) {
            deleted.substitute(name);
        }
        let mut entry = json!(terms);
        entry["KeyId"] = json!(key_arn);
        entry["GrantId"] = json!(id);
        entry["CreationDate"] = json!(Timestamp(created));
        entries.push((id, entry));
    }
    Ok(entries)
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 50, 100)?;
    let grantee = principal_arn(&input.grantee_principal)?;
    let filters =
        [input.grant_id.as_deref(), grantee.as_deref(), input.grantee_service_principal.as_deref()];

    let key = request.key(&input.key_id).await?;
    let (kms, limit) = (request.kms, page.limit + 1);
    let mut grants: Vec<Grant> = match filters {
        [Some(id), ..] => Vec::from_iter(kms.database.get(id).await?),
        [_, Some(name), _] | [_, _, Some(name)] => {
            kms.grants_to(&key.id(), name, &page.after, limit).await?
        }
        _ => kms.database.page(&key.id(), &page.after, limit).await?,
    };

    grants.retain(|grant| grant.scope() == key.id());
    grants.retain(|Grant { id, terms, .. }| {
        let values = [
            Some(id.as_str()),
            terms.grantee_principal.as_deref(),
            terms.grantee_service_principal.as_deref(),
        ];
        filters.iter().zip(values).all(|(filter, value)| filter.is_none() || *filter == value)
    });
    request.reply_page("Grants", &page, entries(request, grants).await?)
}

pub(super) async fn list_retirable(request: &Request<'_>, input: ListRetirable) -> Result<Output> {
    let page = page(&input.marker, input.limit, 50, 100)?;
    let is_own = |arn: &str| Arn::parse(arn).is_some_and(|arn| arn.account == request.account());
    let principal =
        match (principal_arn(&input.retiring_principal)?, &input.retiring_service_principal) {
            (Some(name), None) if is_own(&name) || is_service(&name) => name,
            (Some(arn), None) => {
                return Err(request.denied(&arn, "because it is in another account"));
            }
            (None, Some(service)) => service.0.clone(),
            _ => return Err(Error::validation("Specify exactly one retiring principal.")),
        };

    request.authorize_account(&principal, None, Permission::default())?;
    let (database, region, limit) = (&request.kms.database, request.call.region, page.limit + 1);
    let scope = path(region, &principal);
    let after = &page.after;
    let grants: Vec<Retirable> = if is_own(&principal) {
        database.page(&scope, after, limit).await?
    } else {
        // Release 0.3.0 stored a service's grants from all accounts in one scope, so that scope is
        // searched too.
        let own_keys = [arn(region, request.account(), "key/")];
        let mut older: Vec<Retirable> = database
            .get_many(&database.search::<Retirable>(&scope, after, &own_keys, limit).await?)
            .await?;
        older.retain(|grant| is_own(&grant.0.key_arn));
        older.extend(
            database
                .page(&service_scope(request.account(), region, &principal), after, limit)
                .await?,
        );
        older
    };
    let grants = grants.into_iter().map(|grant| grant.0).collect();
    request.reply_page("Grants", &page, entries(request, grants).await?)
}

async fn find(request: &Request<'_>, key_id: &str, id: &str) -> Result<Grant> {
    let grant = request.kms.database.get::<Grant>(id).await?;
    let grant = grant.filter(|grant| grant.scope() == path(request.call.region, key_id));
    grant.ok_or_else(|| grant_not_found(id))
}

fn grant_not_found(id: &str) -> Error {
    not_found(format!("Grant ID {id} not found"))
}

async fn remove(
    request: &Request<'_>,
    key: &Key,
    grant: &Grant,
    dry_run: Option<bool>,
) -> Result<Output> {
    stop_dry_run(dry_run)?;

    let writes = writes::remove_grant(&grant.id);
    let mut tx = request.join(&key.account, Reads::default().written_by(&writes)).await?;
    tx.get::<Grant>(&grant.id).await?.ok_or_else(|| grant_not_found(&grant.id))?;

    tx.apply(writes).await?;
    request.commit_for(tx, &grant.key_arn).await?;
    request.reply_empty()
}

pub(super) async fn revoke(request: &Request<'_>, input: Revoke) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    let grant = find(request, &key.id, &input.grant_id).await?;
    remove(request, &key, &grant, input.dry_run).await
}

/// Finds the grant that `RetireGrant` names. For another account's key, the error does not reveal
/// whether the key or only the grant is missing.
async fn find_retirable(request: &Request<'_>, input: &Retire) -> Result<Grant> {
    match (&input.grant_token, &input.key_id, &input.grant_id) {
        (Some(token), ..) => {
            let (key_id, id) = token.ids()?;
            find(request, key_id, id).await
        }
        (None, Some(key), Some(id)) => match request.find(key).await {
            Ok(found) => find(request, &found.key.id, id).await,
            Err(error) if error.code == Code::AccessDeniedException => Err(grant_not_found(id)),
            Err(error) => Err(error),
        },
        _ => Err(Error::validation("Specify GrantToken, or both KeyId and GrantId.")),
    }
}

pub(super) async fn retire(request: &Request<'_>, input: Retire) -> Result<Output> {
    let grant = find_retirable(request, &input).await?;
    let key = request.find(&grant.key_arn).await?.key;
    let terms = &grant.terms;

    let mut conditions = conditions(terms);
    conditions.retain(|(name, _)| *name == "kms:grantconstrainttype");
    let permission = Permission {
        context: terms.constraints.as_ref().and_then(Constraints::context),
        ..Permission::with(&conditions)
    };

    // The grant decides who may retire it; a key policy can only deny.
    let grantee_may = terms.operations.iter().any(|operation| operation == "RetireGrant");
    let [grantee, retiring] = [
        (&terms.grantee_principal, &terms.grantee_service_principal),
        (&terms.retiring_principal, &terms.retiring_service_principal),
    ]
    .map(|(name, service)| name.as_ref().or_else(|| service.as_ref().filter(|it| is_service(it))));
    let allowed = [grantee.filter(|_| grantee_may), retiring, Some(&terms.issuing_account)];
    let best = allowed.into_iter().flatten().map(|name| request.matches_caller(name, &grant)).max();
    let closeness = best.unwrap_or_default();

    ensure(closeness != PrincipalMatch::None, || {
        let name = input.key_id.as_deref().unwrap_or("*");
        request.denied(name, "because the grant does not allow it")
    })?;
    if closeness == PrincipalMatch::Account && key.account == request.account() {
        request.authorize_account(&key.arn, Some(&key), permission)?;
    }
    request.authorize_granted(&key, permission, closeness)?;

    request.call.record_additional("grantId", &grant.id);
    remove(request, &key, &grant, input.dry_run).await
}
