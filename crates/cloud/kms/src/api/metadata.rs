//! Builds the `KeyMetadata` structure that `DescribeKey`, `CreateKey` and other operations return.

use casemate_aws_wire::{Region, Result, Timestamp, UnixMillis};
use serde_json::{Value, json};

use crate::model::algorithms::Spec;
use crate::model::key::{Key, KeyState, Origin};
use crate::state::Kms;

pub(super) async fn describe(kms: &Kms, key: &Key) -> Result<Value> {
    let state = kms.key_state(key).await?;
    let (store, outer) = match &key.store {
        Some(_) if key.origin == Origin::Xks => (None, kms.external.outer_key(key).await?),
        Some(id) => (kms.hsms.store(id).await?, None),
        None => (None, None),
    };

    let member = |region: &Region| json!({ "Arn": key.arn_in(region), "Region": region });
    let regions = key.regions.as_ref().map(|regions| {
        json!({
            "MultiRegionKeyType": key.multi_region_type(),
            "PrimaryKey": member(&regions.primary),
            "ReplicaKeys": regions.replicas.iter().map(member).collect::<Value>(),
        })
    });

    let current = key.materials.last();
    let earliest_expiry =
        key.materials.iter().min_by_key(|it| it.valid_to.unwrap_or(UnixMillis::MAX));
    let waiting_for_replicas = key.deletion.filter(|deletion| deletion.at.is_none());

    Ok(json!({
        "AWSAccountId": key.account,
        "KeyId": key.id,
        "Arn": key.arn(),
        "CreationDate": Timestamp(key.created),
        "Description": key.description,
        "Enabled": state == KeyState::Enabled,
        "KeyState": state,
        "KeyManager": if key.aws_managed { "AWS" } else { "CUSTOMER" },
        "KeySpec": key.spec,
        "CustomerMasterKeySpec": key.spec,
        "KeyUsage": key.usage,
        key.usage.list_member(): key.spec.algorithms(key.usage),
        "Origin": key.origin,
        "CustomKeyStoreId": key.store,
        "CloudHsmClusterId": store.as_ref().map(|store| &store.cluster_id),
        "XksKeyConfiguration": outer.map(|it| it.configuration()),
        "CurrentKeyMaterialId": current.filter(|_| key.spec == Spec::Symmetric).map(|it| &it.id),
        "ExpirationModel": earliest_expiry.and_then(|it| key.expiration_model(it)),
        "ValidTo": earliest_expiry.and_then(|it| it.valid_to).map(Timestamp),
        "DeletionDate": key.deletion.and_then(|deletion| deletion.at).map(Timestamp),
        "PendingDeletionWindowInDays": waiting_for_replicas.map(|it| it.window_days),
        "MultiRegion": regions.is_some(),
        "MultiRegionConfiguration": regions,
    }))
}
