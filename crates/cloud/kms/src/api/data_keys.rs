//! Data keys, data key pairs and random bytes, all generated in an HSM.

use casemate_aws_wire::{Error, Output, Result};
use casemate_sdk::{Buffer, Client, Curve, KeyPairSpec, SecretKey};
use zeroize::Zeroizing;

use super::store_requests::StoreId;
use super::{encryption, stores};
use crate::errors::{ensure, stop_dry_run, unsupported};
use crate::hsm::keys;
use crate::model::algorithms::{Algorithm, Spec};
use crate::model::grant::GrantTokens;
use crate::model::key::Origin;
use crate::model::records::{HsmObject, Location};
use crate::request::Request;
use crate::wire::Field::{Absent, Bytes, Str};
use crate::wire::{EncryptionContext, Fields, KeyId, Number, Unsupported, enumeration, input};
use crate::{ciphertext, private_key};

enumeration! {
    enum DataKeySpec { Aes128 = "AES_128", Aes256 = "AES_256" }
}

input! {
    struct DataKey {
        key_id: KeyId,
        key_spec: Option<DataKeySpec>,
        number_of_bytes: Option<Number<1, 1024>>,
        encryption_context: EncryptionContext,
        recipient: Option<Unsupported>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Pair {
        key_id: KeyId,
        key_pair_spec: Spec,
        encryption_context: EncryptionContext,
        recipient: Option<Unsupported>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Random {
        number_of_bytes: Option<Number<1, 1024>>,
        custom_key_store_id: Option<StoreId>,
        recipient: Option<Unsupported>,
    }
}

pub(super) async fn key<const PLAINTEXT: bool>(
    request: &Request<'_>,
    input: DataKey,
) -> Result<Output> {
    let length = match (input.key_spec, input.number_of_bytes) {
        (Some(DataKeySpec::Aes128), None) => 16,
        (Some(DataKeySpec::Aes256), None) => 32,
        (None, Some(bytes)) => bytes.0.try_into().map_err(Error::internal)?,
        _ => return Err(Error::validation("Please specify either number of bytes or key spec.")),
    };

    let context = &input.encryption_context.0;
    let key_use = encryption::key_use(None, context, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;
    stop_dry_run(input.dry_run)?;

    let material = key.current_material()?;
    let header = ciphertext::header(&key.id, &material.id)?;
    let aad = &ciphertext::aad(&header, context);
    let object = material.hsm_object()?;
    let generated = request.kms.hsms.with_key(object, |hsm, key| async move {
        let key = &SecretKey::from_object(key);
        if PLAINTEXT {
            hsm.generate_data_key(key, aad, length)
                .await
                .map(|it| (it.ciphertext, Some(it.plaintext)))
        } else {
            hsm.generate_data_key_without_plaintext(key, aad, length).await.map(|it| (it, None))
        }
    });
    let (envelope, plaintext) = generated.await?;

    let blob = request.complete_blob(&key, header, context, envelope).await?;
    let fields = [
        ("KeyId", Str(&key.arn)),
        ("KeyMaterialId", Str(&material.id)),
        ("CiphertextBlob", blob.field()),
        ("Plaintext", plaintext.as_deref().map_or(Absent, Bytes)),
    ];
    request.reply_used(&key, &fields)
}

/// Generates a pair in the cluster of `material`, and returns its SubjectPublicKeyInfo and PKCS#8.
async fn generate_pair(
    request: &Request<'_>,
    material: &HsmObject,
    spec: KeyPairSpec,
) -> Result<(Vec<u8>, Buffer)> {
    let hsms = &request.kms.hsms;
    match spec {
        // Such a key takes the HSM less time than it would take to wake a thread for the call.
        KeyPairSpec::Ec(curve) if curve != Curve::Ed25519 => {
            let generate = hsms
                .with_key(material, |hsm, _| async move { hsm.generate_ec_data_key(curve).await });
            let (public, scalar) = generate.await?;

            let private = private_key::pkcs8(spec, &public, &[scalar]);
            Ok((public.to_vec(), private.ok_or_else(|| Error::internal("a new key is malformed"))?))
        }
        _ => {
            let generate = move |hsm: &Client| keys::generate_data_key_pair(hsm, spec);
            hsms.call(&material.location, generate).await
        }
    }
}

pub(super) async fn pair<const PLAINTEXT: bool>(
    request: &Request<'_>,
    input: Pair,
) -> Result<Output> {
    let (kms, spec, context) = (request.kms, input.key_pair_spec, &input.encryption_context.0);
    ensure(spec.kind().is_some(), || unsupported(format!("KeyPairSpec {spec} is not supported.")))?;
    let pair = spec
        .pair()
        .ok_or_else(|| Error::validation(format!("{spec} is not a valid KeyPairSpec.")))?;

    let conditions = [("kms:datakeypairspec", spec.name())];
    let mut key_use = encryption::key_use(None, context, &input.grant_tokens);
    key_use.permission.conditions = &conditions;
    let key = request.usable_key(&input.key_id, key_use).await?;
    key.require_origin(&[Origin::Kms, Origin::External])?;
    stop_dry_run(input.dry_run)?;

    let rate = if spec.is_rsa() { &kms.rsa_generation_rate } else { &kms.asymmetric_rate };
    rate.admit(request.call.caller)?;
    let material = key.current_material()?;
    let (public, private) = generate_pair(request, material.hsm_object()?, pair).await?;

    let blob =
        encryption::encrypt_with(request, &key, Algorithm::Symmetric, context, private.clone())
            .await?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("KeyMaterialId", Str(&material.id)),
        ("KeyPairSpec", Str(spec.name())),
        ("PublicKey", Bytes(&public)),
        ("PrivateKeyCiphertextBlob", blob.field()),
        ("PrivateKeyPlaintext", if PLAINTEXT { Bytes(&private) } else { Absent }),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn random(request: &Request<'_>, input: Random) -> Result<Output> {
    let length =
        input.number_of_bytes.ok_or_else(|| Error::validation("NumberOfBytes is required."))?;
    request.authorize_operation()?;

    let location = match &input.custom_key_store_id {
        Some(id) => Location::Store(stores::connected(request, id).await?.id.clone()),
        None => request.kms.hsms.service_locations().await?.swap_remove(0),
    };

    let mut bytes = Zeroizing::new(vec![0; length.0.try_into().map_err(Error::internal)?]);
    let fill = move |hsm: &Client| hsm.fill_random(&mut bytes).map(|()| bytes);
    let bytes = request.kms.hsms.call(&location, fill).await?;
    request.call.reply(&Fields(&[("Plaintext", Bytes(&bytes))]))
}
