//! `GetOpenImport`, with which the console continues an import. It returns what an earlier
//! `GetParametersForImport` with the same input returned, and needs the same permission.

use casemate_aws_wire::{Blob, Output, Result, Timestamp, UnixMillis};
use casemate_database::Record as _;
use casemate_sdk::{AttributeType, Client};
use serde_json::json;

use crate::hsm::identity;
use crate::model::algorithms::{Kind, Pair, Spec, WrappingAlgorithm};
use crate::model::key::{ImportParameters, Key};
use crate::request::{Permission, Request};
use crate::wire::{KeyId, input};

input! {
    struct Wanted { key_id: KeyId, wrapping_algorithm: WrappingAlgorithm, wrapping_key_spec: Spec }
}

/// Returns the public wrapping key, if it has this `spec`. The key's record has neither.
async fn public_key(
    request: &Request<'_>,
    import: &ImportParameters,
    spec: Spec,
) -> Result<Option<Blob>> {
    let Some(Kind::Pair(Pair::Rsa { bits })) = spec.kind() else { return Ok(None) };
    let object = import.wrapping_key.clone();
    let read = move |client: &Client| {
        identity::with_material(client, &object, |client, key| {
            let modulus = client.attribute(key, AttributeType::Modulus)?;
            if modulus.len() as u64 != bits / 8 {
                return Ok(None);
            }
            Ok(Some(client.public_key_der(key)?.to_vec()))
        })
    };
    Ok(request.kms.hsms.call(&import.wrapping_key.location, read).await?.map(Blob::from))
}

/// Replies with the newest parameters that are still valid, or with an empty object.
pub(super) async fn get(request: &Request<'_>, input: Wanted) -> Result<Output> {
    let (algorithm, spec) = (input.wrapping_algorithm, input.wrapping_key_spec);
    let conditions =
        [("kms:wrappingalgorithm", algorithm.name()), ("kms:wrappingkeyspec", spec.name())];
    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;

    // Another front end may have issued the parameters a moment ago, so the cache is not used.
    let stored = request.kms.database.get::<Key>(&key.id()).await?;
    let mut imports = stored.map(|it| it.imports).unwrap_or_default();
    imports.retain(|it| it.algorithm == algorithm && UnixMillis::now() < it.valid_to);

    while let Some(import) = imports.pop() {
        if let Some(public_key) = public_key(request, &import, spec).await? {
            return request.reply(json!({
                "ImportToken": Blob::from(import.wrapping_key.id.clone().into_bytes()),
                "PublicKey": public_key,
                "ParametersValidTo": Timestamp(import.valid_to),
            }));
        }
    }
    request.reply_empty()
}
