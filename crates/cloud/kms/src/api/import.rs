//! Imported key material, which is unwrapped inside the HSM.

use std::time::Duration;

use casemate_aws_wire::{Blob, Code, Error, Output, Result, Timestamp, UnixMillis};
use casemate_database::{Record, Transaction};
use casemate_sdk::{AttributeType, Attributes, Client};
use serde_json::json;

use crate::errors::{ensure, invalid_state, key_not_found, not_found, unsupported};
use crate::hsm::{identity, keys, mechanisms};
use crate::limits::TOKENS_MAX;
use crate::material::material_id;
use crate::model::DAY;
use crate::model::algorithms::{Spec, WrappingAlgorithm};
use crate::model::key::{ExpirationModel, ImportParameters, Key, KeyState, Material, Origin};
use crate::model::records::Disposal;
use crate::request::{Permission, Request};
use crate::storage;
use crate::wire::{Data, KeyId, Text, enumeration, input};

enumeration! {
    enum ImportType { New = "NEW_KEY_MATERIAL", Existing = "EXISTING_KEY_MATERIAL" }
}

input! {
    struct Parameters { key_id: KeyId, wrapping_algorithm: WrappingAlgorithm, wrapping_key_spec: Spec }
    struct Delete { key_id: KeyId, key_material_id: Option<Text<64, 64>> }
    struct Import {
        key_id: KeyId,
        import_token: Data<6144>,
        encrypted_key_material: Data<6144>,
        expiration_model: Option<ExpirationModel>,
        valid_to: Option<Timestamp>,
        import_type: Option<ImportType>,
        key_material_id: Option<Text<64, 64>>,
        key_material_description: Option<Text<0, 256>>,
    }
}

fn require_importable(key: &Key) -> Result<()> {
    key.require_origin(&[Origin::External])?;
    key.require_not_deleting()
}

pub(super) async fn parameters(request: &Request<'_>, input: Parameters) -> Result<Output> {
    let (algorithm, spec) = (input.wrapping_algorithm, input.wrapping_key_spec);
    let conditions =
        [("kms:wrappingalgorithm", algorithm.name()), ("kms:wrappingkeyspec", spec.name())];
    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    require_importable(&key)?;

    mechanisms::unwrapping(algorithm)?;
    let direct = matches!(algorithm, WrappingAlgorithm::OaepSha1 | WrappingAlgorithm::OaepSha256);
    let too_large = key.spec.is_rsa() || (key.spec, spec) == (Spec::P521, Spec::Rsa2048);
    ensure(spec.is_rsa() && !(direct && too_large), || {
        unsupported(format!("{algorithm} with {spec} cannot wrap a key of spec {}.", key.spec))
    })?;

    request.kms.rsa_generation_rate.admit(request.call.caller)?;
    let quota = request.object_quota(&key);
    let pair = request.kms.generate(&key, quota, spec, &[AttributeType::Unwrap]).await?;
    let wrapping_key = pair.hsm_object()?.clone();
    let valid_to = UnixMillis::now() + DAY;
    let token = Blob::from(wrapping_key.id.clone().into_bytes());

    let store = async {
        let reads = storage::reads(&key).record::<Disposal>(&wrapping_key.id);
        let mut tx = request.begin(request.account(), reads).await?;
        let mut key = storage::reload(&mut tx, &key).await?;
        storage::dispose(&mut tx, wrapping_key.clone(), valid_to).await?;
        key.imports.push(ImportParameters { wrapping_key, algorithm, valid_to });
        if key.imports.len() > TOKENS_MAX {
            storage::dispose(&mut tx, key.imports.remove(0).wrapping_key, UnixMillis::now())
                .await?;
        }
        storage::save(&mut tx, &mut key).await?;
        request.call.commit(tx).await
    };
    request.kms.storing(&key.account, pair.object.clone(), store).await?;
    request.reply(json!({
        "KeyId": key.arn(),
        "ImportToken": token,
        "PublicKey": pair.public_key,
        "ParametersValidTo": Timestamp(valid_to),
    }))
}

pub(super) async fn import(request: &Request<'_>, input: Import) -> Result<Output> {
    let model = input.expiration_model.unwrap_or(ExpirationModel::Expires);
    // The time is rounded up to a second, so that no material outlasts a policy's limit on
    // `kms:ValidTo`.
    let seconds = input
        .valid_to
        .map(|time| Timestamp(time.0 + Duration::from_millis(999)).seconds().to_string());
    let mut conditions = vec![("kms:expirationmodel", model.name())];
    conditions.extend(seconds.as_deref().map(|seconds| ("kms:validto", seconds)));

    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    require_importable(&key)?;
    let valid_to = expiry(model, input.valid_to)?;

    // If the key already has this material, `unwrap` creates no HSM object. The existing object can
    // expire or be deleted before `store` runs, and the second attempt then creates a new one.
    for _ in 0..2 {
        let mut material = Material { valid_to, ..unwrap(request, &key, &input).await? };
        material.description = input.key_material_description.as_deref().map(Into::into);
        if let Some(output) = store(request, &key, material, &input).await? {
            return Ok(output);
        }
    }
    Err(Error::unavailable(
        "The key material was deleted while the call was in progress. Try again.",
    ))
}

/// Stores imported material in the key, and commits. Returns `None`, and changes nothing, if
/// `material` has no HSM object and the key no longer has one for it either.
async fn store(
    request: &Request<'_>,
    key: &Key,
    material: Material,
    input: &Import,
) -> Result<Option<Output>> {
    let object = material.object.clone();
    let reads = storage::reads(key).records::<Disposal>(object.iter().map(|it| it.id.clone()));
    let store = async {
        let mut tx = request.begin(request.account(), reads).await?;
        let mut key = storage::reload(&mut tx, key).await?;
        check_import(&mut key, &material, input)?;
        if material.object.is_none() && !has_object(&mut key, &material.id) {
            return Ok(None);
        }

        let result = json!({ "KeyId": key.arn(), "KeyMaterialId": material.id });
        install(&mut tx, &mut key, material).await?;
        request.commit(tx, result).await.map(Some)
    };
    request.kms.storing(&key.account, object, store).await
}

fn expiry(model: ExpirationModel, valid_to: Option<Timestamp>) -> Result<Option<UnixMillis>> {
    let allowed = UnixMillis::now()..=UnixMillis::now() + 365 * DAY;
    Err(Error::validation(match (model, valid_to) {
        (ExpirationModel::Never, None) => return Ok(None),
        (ExpirationModel::Never, Some(_)) => "ValidTo requires KEY_MATERIAL_EXPIRES",
        (_, Some(time)) if allowed.contains(&time.0) => return Ok(Some(time.0)),
        (_, Some(_)) => "ValidTo must be in the future, and within 365 days",
        (_, None) => "A validTo date must be set if the ExpirationModel is KEY_MATERIAL_EXPIRES",
    }))
}

/// Unwraps the material of an import request in the HSM. If the key already has this material, no
/// new object is stored, and the result has no `object`.
async fn unwrap(request: &Request<'_>, key: &Key, input: &Import) -> Result<Material> {
    let kms = request.kms;
    // The token may have been issued by another front end a moment ago.
    let stored = kms.database.get::<Key>(&key.id()).await?;
    let mut stored = stored.ok_or_else(|| key_not_found(&key.arn()))?;
    let imports = std::mem::take(&mut stored.imports);
    let ImportParameters { wrapping_key, algorithm, valid_to } = imports
        .into_iter()
        .find(|it| *it.wrapping_key.id.as_bytes() == *input.import_token)
        .ok_or_else(|| {
            Error::new(
                Code::InvalidImportTokenException,
                "The import token is not valid for this key.",
            )
        })?;
    ensure(UnixMillis::now() < valid_to, || {
        Error::new(Code::ExpiredImportTokenException, "The import token has expired.")
    })?;

    let mut functions = keys::functions(key.spec, key.usage).to_vec();
    // A secret key's fingerprint is a MAC, so the key must be allowed to sign.
    functions.extend((key.spec == Spec::Symmetric).then_some(AttributeType::Sign));
    let template = keys::template(key.spec, &functions, &key.arn());
    let mechanism = mechanisms::unwrapping(algorithm)?;
    let spec = key.spec;
    let wrapped = input.encrypted_key_material.to_vec();
    let location = wrapping_key.location.clone();
    let unwrap = move |client: &Client, template: Attributes| {
        identity::with_material(client, &wrapping_key, |client, by| {
            keys::unwrap(client, by, mechanism, &wrapped, spec, template)
        })
    };

    // The material is first unwrapped as a session key. That reveals its fingerprint without using
    // any of the cluster's capacity.
    let examine = unwrap.clone();
    let session = template.clone().token(false);
    let examined = kms.hsms.call(&location, move |client| examine(client, session)).await?;
    let id = material_id(key, &examined.fingerprint.unwrap_or_default());
    let material = Material { id, ..Material::default() };
    check_import(&mut stored, &material, input)?;

    if has_object(&mut stored, &material.id) {
        return Ok(material);
    }
    kms.create_material(key, request.object_quota(&stored), location, template, unwrap).await
}

fn has_object(key: &mut Key, material_id: &str) -> bool {
    key.all_materials().any(|known| known.id == material_id && known.object.is_some())
}

fn check_import(key: &mut Key, material: &Material, input: &Import) -> Result<()> {
    require_importable(key)?;
    let first = key.materials.is_empty();
    let new = input.import_type.map_or(first, |kind| kind == ImportType::New);
    let known = key.all_materials().any(|known| known.id == material.id);
    let as_named = input.key_material_id.iter().all(|id| id.0 == material.id);
    ensure(new != known && as_named, || {
        let message = "The key material does not match the ImportType or the KeyMaterialId.";
        Error::new(Code::IncorrectKeyMaterialException, message)
    })?;

    if !new || first {
        return Ok(());
    }
    ensure(!key.is_replica(), || key.not_primary())?;
    ensure(key.spec == Spec::Symmetric, || {
        unsupported("Only symmetric encryption keys can have more than one key material.")
    })?;
    key.pending_material.as_ref().map_or(Ok(()), |pending| {
        Err(invalid_state(format!(
            "New key material (id: {}) cannot be imported into KMS key {}, because another key \
             material (id: {}) is pending rotation.",
            material.id, key.id, pending.id
        )))
    })
}

async fn install(tx: &mut Transaction, key: &mut Key, material: Material) -> Result<()> {
    if material.object.is_some() {
        storage::adopt(tx, &material).await?;
    }

    key.enabled |= key.state() == KeyState::PendingImport;
    let known = key.all_materials().find(|known| known.id == material.id);
    if let Some(known) = known {
        // Other front ends may be using the existing HSM object, so the new duplicate is destroyed.
        match (&known.object, material.object) {
            (Some(_), Some(duplicate)) => {
                storage::dispose(tx, duplicate, UnixMillis::now()).await?;
            }
            (Some(_), None) => {}
            (None, object) => known.object = object,
        }
        known.valid_to = material.valid_to;
        known.description = material.description.or_else(|| known.description.take());
    } else if key.materials.is_empty() {
        key.materials.push(material);
    } else {
        key.pending_material = Some(material);
    }

    storage::save_shared(tx, key).await
}

pub(super) async fn delete(request: &Request<'_>, input: Delete) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    key.require_origin(&[Origin::External])?;

    let mut tx = request.begin(request.account(), storage::reads(&key)).await?;
    let mut key = storage::reload(&mut tx, &key).await?;

    let current = key.materials.last().map(|material| material.id.clone());
    let id = input.key_material_id.map(|id| id.0).or(current);
    if let Some(id) = &id {
        let material = key.all_materials().find(|material| material.id == *id);
        let material =
            material.ok_or_else(|| not_found(format!("Key material {id} is not found.")))?;
        storage::discard(&mut tx, material).await?;
        if !key.is_replica() {
            key.pending_material.take_if(|pending| pending.id == *id);
        }
        storage::save_shared(&mut tx, &mut key).await?;
    }
    request.commit(tx, json!({ "KeyId": key.arn(), "KeyMaterialId": id })).await
}
