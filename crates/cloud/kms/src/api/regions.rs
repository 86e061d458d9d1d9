//! The operations on multi-Region keys: `ReplicateKey` and `UpdatePrimaryRegion`.

use casemate_aws_wire::{Code, Error, Output, Region, Result, validate};
use casemate_iam::{Call, Quota};
use serde_json::{Value, json};

use super::tags::{self, Tag};
use super::{keys, metadata, policies};
use crate::errors::{ensure, limit_exceeded, unsupported};
use crate::limits::REPLICAS_MAX;
use crate::model::key::{Key, Regions};
use crate::request::{Permission, Request};
use crate::storage;
use crate::wire::{KeyId, Text, input};

input! {
    struct Replicate {
        key_id: KeyId,
        replica_region: Text<1, 32>,
        policy: Option<policies::Document>,
        bypass_policy_lockout_safety_check: Option<bool>,
        description: Option<Text<0, 8192>>,
        tags: Option<Vec<Tag>>,
    }
    struct UpdatePrimary { key_id: KeyId, primary_region: Text<1, 32> }
}

/// Returns the call as if it were made in `region`, in order to check the permissions that it needs
/// there. `member` names the request's member in a validation error.
fn call_in<'a>(call: &'a Call<'a>, member: &str, region: &'a Region) -> Result<Call<'a>> {
    let rule = format_args!("be a region name, which has {}", validate::REGION_RULE);
    validate::require(member, validate::is_region(region), rule)?;
    Ok(call.in_region(region))
}

fn regions_of_primary(key: &Key) -> Result<Regions> {
    let regions = key.regions.clone().filter(|_| !key.is_replica());
    let regions = regions.ok_or_else(|| key.not_primary())?;
    key.require_enabled().map(|()| regions)
}

pub(super) async fn replicate(request: &Request<'_>, input: Replicate) -> Result<Output> {
    let region = &Region::new(&input.replica_region);
    let there = Request { call: &call_in(request.call, "replicaRegion", region)?, ..*request };
    // A replica in a region that is not served could not be reached or deleted, and would then
    // block the deletion of the primary key.
    validate::require(
        "replicaRegion",
        request.kms.hsms.serves(region),
        "be a region that this installation serves",
    )?;

    request
        .call
        .record_defaults(json!({ "bypassPolicyLockoutSafetyCheck": false, "description": "" }));
    let conditions = [("kms:replicaregion", region.as_str())];
    let primary = request.key_with(&input.key_id, Permission::with(&conditions)).await?;

    let bypass = input.bypass_policy_lockout_safety_check;
    let policy_given = input.policy.is_some();
    let mut replica = Key {
        id: primary.id.clone(),
        spec: primary.spec,
        usage: primary.usage,
        origin: primary.origin,
        regions: Some(regions_of_primary(&primary)?),
        description: input.description.map(|text| text.0).unwrap_or_default(),
        tags: tags::collect(input.tags.unwrap_or_default())?,
        ..Key::new(&primary.account, region, policies::or_default(input.policy, &primary.account))
    };
    keys::authorize_creation(&there, &mut replica, bypass, policy_given).await?;

    let reads = storage::reads(&primary).and(storage::reads_to_insert(&replica));
    let mut tx = request.begin(request.account(), reads).await?;
    let mut primary = storage::reload(&mut tx, &primary).await?;
    let mut regions = regions_of_primary(&primary)?;
    ensure(region != regions.primary && regions.replicas.insert(region.clone()), || {
        Error::new(Code::AlreadyExistsException, format!("{} already exists.", replica.arn()))
    })?;
    ensure(regions.replicas.len() <= REPLICAS_MAX, || {
        limit_exceeded(format!("A KMS key has at most {REPLICAS_MAX} replicas."))
    })?;

    primary.regions = Some(regions);
    let quota = request.call.caller.quota(Quota::Keys, request.kms.quotas.keys);
    storage::insert(&mut tx, &mut replica, quota).await?;
    storage::save_shared(&mut tx, &mut primary).await?;
    let replica = storage::reload(&mut tx, &replica).await?;

    request.call.record_resource(&replica.arn());
    let result = json!({
        "ReplicaKeyMetadata": metadata::describe(request.kms, &replica).await?,
        "ReplicaPolicy": replica.policy,
        "ReplicaTags": replica.tags.iter().map(tags::entry).collect::<Value>(),
    });
    request.commit(tx, result).await
}

pub(super) async fn update_primary(request: &Request<'_>, input: UpdatePrimary) -> Result<Output> {
    let region = &Region::new(&input.primary_region);
    let there = Request { call: &call_in(request.call, "primaryRegion", region)?, ..*request };
    let conditions = [("kms:primaryregion", region.as_str())];
    let old = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    regions_of_primary(&old)?;
    let new = there.key_with(&old.id, Permission::with(&conditions)).await?;

    let reads = storage::reads(&old).and(storage::reads(&new));
    let mut tx = request.begin(request.account(), reads).await?;
    let mut old = storage::reload(&mut tx, &old).await?;
    let mut regions = regions_of_primary(&old)?;
    storage::reload(&mut tx, &new).await?.require_enabled()?;
    ensure(regions.replicas.remove(region), || {
        unsupported(format!("{} is not a replica key.", new.arn))
    })?;

    regions.replicas.insert(std::mem::replace(&mut regions.primary, region.clone()));
    old.regions = Some(regions);
    storage::save_shared(&mut tx, &mut old).await?;
    request.commit_for(tx, &old.arn()).await?;
    request.reply_empty()
}
