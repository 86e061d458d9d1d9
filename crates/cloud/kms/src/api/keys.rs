//! Creating, describing and listing keys.

use std::collections::BTreeSet;

use casemate_aws_wire::{Code, Error, Output, Region, Result, Tags, Timestamp, ids};
use casemate_database::{Reads, Record as _, Transaction};
use casemate_iam::Quota;
use serde_json::json;

use super::localstack_tags::{LocalStackTags, NewTag};
use super::store_requests::StoreId;
use super::tags;
use super::{external_stores, metadata, policies, stores};
use crate::errors::{ensure, invalid_store_state, unsupported};
use crate::model::algorithms::{Spec, Usage};
use crate::model::external::{ExternalStore, OuterKey};
use crate::model::grant::GrantTokens;
use crate::model::key::{Key, Origin, Regions};
use crate::model::records::Store;
use crate::model::{arn, path};
use crate::request::{Permission, Request, page};
use crate::storage;
use crate::wire::{KeyId, Limit, Marker, Text, enumeration, input};

enumeration! {
    enum Owner { Own = "SELF", Shared = "OTHER_ACCOUNTS_VIA_RAM" }
}

input! {
    struct Create {
        policy: Option<policies::Document>,
        bypass_policy_lockout_safety_check: Option<bool>,
        description: Option<Text<0, 8192>>,
        key_spec: Option<Spec>,
        customer_master_key_spec: Option<Spec>,
        key_usage: Option<Usage>,
        origin: Option<Origin>,
        custom_key_store_id: Option<StoreId>,
        multi_region: Option<bool>,
        tags: Option<Vec<NewTag>>,
        xks_key_id: Option<Text<1, 128>>,
    }
    struct Describe { key_id: KeyId, grant_tokens: GrantTokens }
    struct LastUsage { key_id: KeyId }
    struct List { marker: Marker, limit: Limit, resource_owners: Option<Vec<Owner>> }
    struct UpdateDescription { key_id: KeyId, description: Text<0, 8192> }
}

pub(super) async fn create(request: &Request<'_>, mut input: Create) -> Result<Output> {
    let localstack_tags = LocalStackTags::take(request.kms, input.tags.as_mut());
    if localstack_tags.has_material() {
        request.call.record_parameters(&input);
    }

    let bypass = input.bypass_policy_lockout_safety_check;
    let policy_given = input.policy.is_some();
    let xks_key_id = input.xks_key_id.as_deref().map(str::to_owned);
    let mut key = requested_key(request, input)?;
    let material = localstack_tags.apply(&mut key)?;
    request.call.record_defaults(json!({
        "bypassPolicyLockoutSafetyCheck": false,
        "customerMasterKeySpec": key.spec,
        "description": "",
        "keySpec": key.spec,
        "keyUsage": key.usage,
        "multiRegion": false,
        "origin": key.origin,
    }));

    authorize_creation(request, &mut key, bypass, policy_given).await?;
    let outer = match (&key.store, xks_key_id) {
        (Some(store), Some(id)) => {
            Some(Box::pin(external_stores::check_key(request, &key, store, id)).await?)
        }
        (Some(store), None) => stores::check_ready_for_keys(request, store).await.map(|()| None)?,
        (None, _) => None,
    };

    let kms = request.kms;
    let quota = request.call.caller.quota(Quota::Keys, kms.quotas.keys);
    Box::pin(storage::admit(request.call, &kms.database, &key, outer.as_ref(), quota)).await?;

    if let Some(material) = &material {
        key.materials.push(Box::pin(kms.load_material(&key, material)).await?);
    } else if key.origin != Origin::External {
        if key.spec.is_rsa() {
            kms.rsa_generation_rate.admit(request.call.caller)?;
        }
        key.materials.push(kms.generate_material(&key, request.object_quota(&key)).await?);
    }

    let mut result = json!({ "KeyMetadata": metadata::describe(kms, &key).await? });
    if let Some(outer) = &outer {
        result["KeyMetadata"]["XksKeyConfiguration"] = outer.configuration();
    }
    request.call.record_resource(&key.arn());
    request.call.record_result(&result);

    let object = key.materials.first().and_then(|it| it.object.clone());
    let is_id_given = localstack_tags.has_id();
    let store = || Box::pin(store(request, key.clone(), outer.as_ref(), quota, is_id_given));
    kms.storing(request.account(), object, request.call.attempt(&kms.database, store)).await?;
    request.reply(result)
}

/// Commits a new key together with the call's event. The key's material must already be in its
/// cluster.
async fn store(
    request: &Request<'_>,
    mut key: Key,
    outer: Option<&OuterKey>,
    quota: usize,
    is_id_given: bool,
) -> Result<()> {
    let reads = storage::reads_to_insert(&key);
    let reads = match outer {
        Some(outer) => {
            let reads = reads.list::<OuterKey>(&outer.scope()).record::<OuterKey>(outer.id());
            reads.record::<ExternalStore>(&outer.store)
        }
        None => reads.records::<Store>(key.store.clone()),
    };
    let mut tx = if is_id_given {
        begin_with_free_id(request, &key, reads).await?
    } else {
        request.join(&key.account, reads).await?
    };

    let deleted = || invalid_store_state("The custom key store was deleted.");
    if let Some(outer) = outer {
        tx.get::<ExternalStore>(&outer.store).await?.ok_or_else(deleted)?;
        storage::claim(&mut tx, outer).await?;
    } else if let Some(store) = &key.store {
        tx.get::<Store>(store).await?.ok_or_else(deleted)?;
    }

    for material in &key.materials {
        storage::adopt(&mut tx, material).await?;
    }
    storage::insert(&mut tx, &mut key, quota).await?;
    request.call.commit(tx).await
}

/// Begins the transaction for a key with a caller-chosen id, and checks that the id is free. The id
/// is locked too, because another account can ask for the same one.
async fn begin_with_free_id(request: &Request<'_>, key: &Key, reads: Reads) -> Result<Transaction> {
    let mut tx = request.begin(&key.account, reads).await?;
    tx.lock(&key.id());
    ensure(tx.get::<Key>(&key.id()).await?.is_none(), || {
        let message = format!("A key with the id {} already exists.", key.id);
        Error::new(Code::AlreadyExistsException, message)
    })?;
    Ok(tx)
}

fn requested_key(request: &Request<'_>, input: Create) -> Result<Key> {
    let valid = |condition, message: &str| ensure(condition, || Error::validation(message));
    let supported = |condition, message: &str| ensure(condition, || unsupported(message));
    let (new, old) = (input.key_spec, input.customer_master_key_spec);
    let spec = new.or(old).unwrap_or(Spec::Symmetric);
    let usage = input.key_usage.unwrap_or(Usage::Encrypt);
    let origin = input.origin.unwrap_or(Origin::Kms);
    let store = input.custom_key_store_id.map(|id| id.0);
    let multi_region = input.multi_region == Some(true);

    valid(new.and(old).is_none(), "Specify KeySpec or CustomerMasterKeySpec, not both.")?;
    supported(spec.kind().is_some(), &format!("KeySpec {spec} is not supported."))?;
    valid(
        input.key_usage.is_some() || spec == Spec::Symmetric,
        "You must specify a KeyUsage value for all KMS keys except for symmetric encryption keys.",
    )?;
    valid(
        !spec.algorithms(usage).is_empty(),
        &format!("KeyUsage {usage} is not compatible with KeySpec {spec}"),
    )?;
    valid(
        store.is_some() == matches!(origin, Origin::CloudHsm | Origin::Xks),
        "CustomKeyStoreId and the Origin AWS_CLOUDHSM or EXTERNAL_KEY_STORE require each other.",
    )?;
    valid(
        input.xks_key_id.is_some() == (origin == Origin::Xks),
        "XksKeyId and the Origin EXTERNAL_KEY_STORE require each other.",
    )?;
    // The id becomes part of a URL's path, where `.` and `..` have a special meaning.
    valid(
        input
            .xks_key_id
            .iter()
            .all(|id| casemate_xks::is_key_id(id) && !matches!(&**id, "." | "..")),
        "XksKeyId must consist of letters, digits, '-', '_' and '.', and must not be '.' or '..'.",
    )?;
    supported(
        store.is_none() || (spec == Spec::Symmetric && !multi_region),
        "A custom key store holds only single-Region symmetric encryption keys.",
    )?;
    supported(
        origin != Origin::External || usage != Usage::Encapsulate,
        "ML-KEM key material cannot be imported.",
    )?;

    let account = request.account();
    let region = request.call.region;
    Ok(Key {
        id: if multi_region { ids::hex("mrk-", 32) } else { ids::uuid() },
        spec,
        usage,
        origin,
        store,
        description: input.description.map(|text| text.0).unwrap_or_default(),
        tags: tags::collect(input.tags.into_iter().flatten().map(|it| it.0).collect())?,
        regions: multi_region
            .then(|| Regions { primary: region.clone(), replicas: BTreeSet::new() }),
        ..Key::new(account, region, policies::or_default(input.policy, account))
    })
}

/// Runs the authorization that `CreateKey` and `ReplicateKey` share. If the request has a policy,
/// this also validates it, and stores the unique ids of its principals in `key`.
pub(super) async fn authorize_creation(
    request: &Request<'_>,
    key: &mut Key,
    bypass: Option<bool>,
    policy_given: bool,
) -> Result<()> {
    let conditions = policies::bypass_condition(bypass);
    let permission = |action| Permission {
        action: Some(action),
        request_tags: Some(&key.tags),
        ..Permission::with(conditions)
    };

    request.authorize_account("*", Some(key), permission("kms:CreateKey"))?;
    if !key.tags.is_empty() {
        // A condition on resource tags must not be satisfied by the very tags that are being added.
        let untagged = Key { tags: Tags::new(), ..key.clone() };
        request.authorize_account(&key.arn(), Some(&untagged), permission("kms:TagResource"))?;
    }

    if policy_given {
        key.principal_ids = request.check_policy(key, &key.policy, bypass == Some(true)).await?;
    }
    Ok(())
}

pub(super) async fn describe(request: &Request<'_>, input: Describe) -> Result<Output> {
    let found = request.find(&input.key_id).await?;
    let key = request.admit(found, Permission::default(), &input.grant_tokens).await?;
    request.reply(json!({ "KeyMetadata": metadata::describe(request.kms, &key).await? }))
}

pub(super) async fn public_key(request: &Request<'_>, input: Describe) -> Result<Output> {
    let found = request.find(&input.key_id).await?;
    let key = request.admit(found, Permission::default(), &input.grant_tokens).await?;
    key.require_enabled().inspect_err(|_| request.record_refusal(&key))?;
    ensure(key.spec.pair().is_some(), || unsupported(format!("{} is not asymmetric.", key.arn)))?;

    request.reply(json!({
        "KeyId": key.arn,
        "PublicKey": key.current_material()?.public_key,
        "KeySpec": key.spec,
        "CustomerMasterKeySpec": key.spec,
        "KeyUsage": key.usage,
        key.usage.list_member(): key.spec.algorithms(key.usage),
    }))
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 100, 1000)?;
    request.authorize_operation()?;

    let own = input.resource_owners.is_none_or(|owners| owners.contains(&Owner::Own));
    let limit = if own { page.limit + 1 } else { 0 };
    let ids = request.kms.database.search::<Key>(&request.scope(), &page.after, &[], limit).await?;
    let entry = |record_id: String| {
        let (region, id) = record_id.split_once('/').unwrap_or_default();
        let entry = json!({ "KeyId": id, "KeyArn": arn(&Region::new(region), request.account(), &path("key", id)) });
        (record_id, entry)
    };
    request.reply_page("Keys", &page, ids.into_iter().map(entry))
}

pub(super) async fn update_description(
    request: &Request<'_>,
    input: UpdateDescription,
) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    let change = |key: &mut Key| {
        key.require_not_deleting()?;
        key.description = input.description.0;
        Ok(())
    };
    request.update(&key, change).await?;
    request.reply_empty()
}

pub(super) async fn last_usage(request: &Request<'_>, input: LastUsage) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    let used = request.last_use(&key).await?;
    let used = used.as_ref();
    request.reply(json!({
        "KeyId": key.arn,
        "KeyCreationDate": Timestamp(key.created),
        "TrackingStartDate": Timestamp(key.created),
        "KeyLastUsage": {
            "Operation": used.map(|it| &it.operation),
            "Timestamp": used.map(|it| Timestamp(it.time)),
            "CloudTrailEventId": used.map(|it| &it.request_id),
            "KmsRequestId": used.map(|it| &it.request_id),
        },
    }))
}
