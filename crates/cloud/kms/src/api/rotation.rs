//! Automatic and on-demand rotation.

use casemate_aws_wire::{Output, Result, Timestamp};
use serde_json::{Value, json};

use crate::errors::{ensure, unsupported};
use crate::material::rotate;
use crate::model::algorithms::Spec;
use crate::model::key::{Key, Material, Origin, Rotation, RotationType};
use crate::model::path;
use crate::model::records::Disposal;
use crate::request::{Permission, Request, page};
use crate::state::Kms;
use crate::storage;
use crate::wire::{KeyId, Limit, Marker, Number, enumeration, input};

enumeration! {
    enum Include { All = "ALL_KEY_MATERIAL", Rotations = "ROTATIONS_ONLY" }
}

input! {
    struct Named { key_id: KeyId }
    struct Enable { key_id: KeyId, rotation_period_in_days: Option<Number<90, 2560>> }
    struct List { key_id: KeyId, include_key_material: Option<Include>, marker: Marker, limit: Limit }
}

fn require_rotatable(key: &Key, origins: &[Origin]) -> Result<()> {
    key.require_origin(origins)?;
    key.require_enabled()?;
    ensure(key.spec == Spec::Symmetric, || {
        unsupported("Only symmetric encryption keys can be rotated.")
    })?;
    ensure(!key.is_replica(), || key.not_primary())
}

async fn set_period(request: &Request<'_>, key: &Key, days: Option<i64>) -> Result<Output> {
    let change = |key: &mut Key| {
        require_rotatable(key, &[Origin::Kms])?;
        // Repeating the call does not postpone the rotation.
        if key.rotation.map(|rotation| rotation.period_days) != days {
            key.rotation = days.map(Rotation::starting_now);
        }
        Ok(())
    };
    request.update(key, change).await?;
    request.reply_empty()
}

pub(super) async fn enable(request: &Request<'_>, input: Enable) -> Result<Output> {
    let days = input.rotation_period_in_days.map_or(Rotation::DEFAULT_DAYS, |days| days.0);
    let conditions = [("kms:rotationperiodindays", &*days.to_string())];
    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    set_period(request, &key, Some(days)).await
}

pub(super) async fn disable(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    set_period(request, &key, None).await
}

pub(super) async fn status(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    key.require_origin(&[Origin::Kms, Origin::External])?;
    let rotation = key.rotation.filter(|_| key.deletion.is_none());
    request.reply(json!({
        "KeyId": key.arn,
        "KeyRotationEnabled": rotation.is_some(),
        "RotationPeriodInDays": rotation.map(|it| it.period_days),
        "NextRotationDate": rotation.map(|it| Timestamp(it.next)),
    }))
}

pub(super) async fn on_demand(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    require_rotatable(&key, &[Origin::Kms, Origin::External])?;

    let quota = request.object_quota(&key);
    let material = request.kms.next_material(&key, quota, RotationType::OnDemand).await?;
    let object = material.as_ref().and_then(|it| it.object.clone());
    let reads = storage::reads(&key).records::<Disposal>(object.iter().map(|it| it.id.clone()));
    let store = async {
        let mut tx = request.join(&key.account, reads).await?;
        rotate(&mut tx, &key, material, RotationType::OnDemand).await?;
        request.commit(tx, json!({ "KeyId": key.arn })).await
    };
    request.kms.storing(&key.account, object, store).await
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 100, 1000)?;
    let key = request.key(&input.key_id).await?;
    let pending = pending_state(request.kms, &key).await?;

    let all = input.include_key_material == Some(Include::All);
    let materials = (1..).zip(key.materials.iter().chain(&key.pending_material));
    let entries = materials.filter(|(_, it)| all || it.rotated.is_some()).map(|(number, it)| {
        let state = match key.materials.len().checked_sub(number) {
            Some(0) => "CURRENT",
            Some(_) => "NON_CURRENT",
            None => pending,
        };
        (format!("{number:06}"), entry(&key, it, state))
    });
    request.reply_page("Rotations", &page, entries)
}

async fn pending_state(kms: &Kms, key: &Key) -> Result<&'static str> {
    if let (Some(regions), Some(_)) = (&key.regions, &key.pending_material) {
        for region in &regions.replicas {
            let replica = kms.key(&path(region, &key.id)).await?;
            if replica.is_some_and(|it| !it.pending_material.iter().any(Material::is_usable)) {
                return Ok("PENDING_MULTI_REGION_IMPORT_AND_ROTATION");
            }
        }
    }
    Ok("PENDING_ROTATION")
}

fn entry(key: &Key, material: &Material, state: &str) -> Value {
    let import_state = if material.is_usable() { "IMPORTED" } else { "PENDING_IMPORT" };
    json!({
        "KeyId": key.arn(),
        "KeyMaterialId": material.id,
        "KeyMaterialDescription": material.description,
        "KeyMaterialState": state,
        "ImportState": (key.origin == Origin::External).then_some(import_state),
        "ExpirationModel": key.expiration_model(material),
        "ValidTo": material.valid_to.map(Timestamp),
        "RotationDate": material.rotated.map(|(time, _)| Timestamp(time)),
        "RotationType": material.rotated.map(|(_, kind)| kind),
    })
}
