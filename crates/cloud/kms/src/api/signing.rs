//! Signatures and MACs.

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Output, Result};
use casemate_crypto::digest;
use casemate_sdk::{MechanismType, ecdsa_signature_to_der};

use crate::errors::{ensure, stop_dry_run};
use crate::hsm::mechanisms;
use crate::model::algorithms::{Algorithm, MacAlgorithm, MessageType, SigningAlgorithm, Usage};
use crate::model::grant::GrantTokens;
use crate::public_key;
use crate::request::{KeyUse, Permission, Request};
use crate::state::LoadedKey;
use crate::wire::Field::{Bytes, Str, True};
use crate::wire::{Data, KeyId, input};

const MU_BYTES: usize = 64;

input! {
    struct Signing {
        key_id: KeyId,
        message: Data<4096>,
        message_type: Option<MessageType>,
        signing_algorithm: SigningAlgorithm,
        signature: Option<Data<6144>>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Mac {
        key_id: KeyId,
        message: Data<4096>,
        mac_algorithm: MacAlgorithm,
        mac: Option<Data<6144>>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
}

/// Returns the bytes to sign or verify: the digest if the algorithm signs one, and otherwise the
/// message.
fn signed_bytes(algorithm: Algorithm, kind: MessageType, message: &[u8]) -> Result<Vec<u8>> {
    let hashed = |hash| digest::hash(hash, message).as_ref().to_vec();
    let require_length = |length| {
        ensure(message.len() == length, || {
            Error::validation(format!("Digest is invalid length for algorithm {algorithm}."))
        })
    };
    let prehashed = algorithm == Algorithm::Ed25519ph;
    match (kind, algorithm.hash()) {
        (MessageType::Raw, None) => Ok(message.to_vec()),
        (MessageType::Raw, Some(hash)) => Ok(hashed(hash)),
        (MessageType::Digest, Some(hash)) => {
            require_length(hash.output_bytes())?;
            // As in AWS, Ed25519ph hashes the given digest again.
            Ok(if prehashed { hashed(hash) } else { message.to_vec() })
        }
        (MessageType::PreHash, Some(hash)) if prehashed => {
            require_length(hash.output_bytes()).map(|()| message.to_vec())
        }
        (MessageType::ExternalMu, _) if algorithm == Algorithm::MlDsa => {
            require_length(MU_BYTES).map(|()| message.to_vec())
        }
        _ => Err(Error::validation(format!("MessageType {kind} is not valid for {algorithm}."))),
    }
}

async fn prepare(
    request: &Request<'_>,
    input: &Signing,
) -> Result<(Arc<LoadedKey>, MessageType, Vec<u8>)> {
    let kind = input.message_type.unwrap_or(MessageType::Raw);
    let conditions = [("kms:messagetype", kind.name())];
    let key_use = KeyUse {
        permission: Permission::with(&conditions),
        ..KeyUse::new(Usage::Sign, input.signing_algorithm.0, &input.grant_tokens)
    };
    let key = request.usable_key(&input.key_id, key_use).await?;
    let data = signed_bytes(input.signing_algorithm.0, kind, &input.message)?;
    stop_dry_run(input.dry_run).map(|()| (key, kind, data))
}

pub(super) async fn sign(request: &Request<'_>, input: Signing) -> Result<Output> {
    let (key, kind, data) = prepare(request, &input).await?;
    let algorithm = input.signing_algorithm.0;

    let mechanism = match kind {
        MessageType::ExternalMu => MechanismType::MlDsaExternalMu.into(),
        _ => mechanisms::of(algorithm)?,
    };
    let object = key.current_material()?.hsm_object()?;
    let signature = request
        .kms
        .hsms
        .with_key(object, |hsm, key| async move { hsm.sign_digest(&key, mechanism, &data).await });
    let mut signature = signature.await?;
    if algorithm.is_ecdsa() {
        signature = ecdsa_signature_to_der(&signature).map_err(Error::internal)?.into();
    }

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("Signature", Bytes(&signature)),
        ("SigningAlgorithm", Str(algorithm.name())),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn verify(request: &Request<'_>, input: Signing) -> Result<Output> {
    let signature =
        input.signature.as_ref().ok_or_else(|| Error::validation("Signature is required."))?;
    let (key, kind, data) = prepare(request, &input).await?;
    let algorithm = input.signing_algorithm.0;

    let spki = &key.current_material()?.public_key;
    public_key::verify(spki, key.spec, algorithm, kind, &data, signature)
        .ok_or_else(|| Error::new(Code::KMSInvalidSignatureException, ""))?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("SignatureValid", True),
        ("SigningAlgorithm", Str(algorithm.name())),
    ];
    request.reply_used(&key, &fields)
}

async fn mac_key(request: &Request<'_>, input: &Mac) -> Result<Arc<LoadedKey>> {
    let key_use = KeyUse::new(Usage::Mac, input.mac_algorithm.0, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;
    stop_dry_run(input.dry_run).map(|()| key)
}

pub(super) async fn generate_mac(request: &Request<'_>, input: Mac) -> Result<Output> {
    let key = mac_key(request, &input).await?;
    let algorithm = input.mac_algorithm.0;
    let object = key.current_material()?.hsm_object()?;
    let mechanism = mechanisms::of(algorithm)?;
    let message = &input.message;
    let mac = request
        .kms
        .hsms
        .with_key(object, |hsm, key| async move { hsm.sign(&key, mechanism, message).await });
    let mac = mac.await?;

    let fields =
        [("KeyId", Str(&key.arn)), ("Mac", Bytes(&mac)), ("MacAlgorithm", Str(algorithm.name()))];
    request.reply_used(&key, &fields)
}

pub(super) async fn verify_mac(request: &Request<'_>, mut input: Mac) -> Result<Output> {
    let mac = input.mac.take().ok_or_else(|| Error::validation("Mac is required."))?;
    let key = mac_key(request, &input).await?;
    let algorithm = input.mac_algorithm.0;
    let object = key.current_material()?.hsm_object()?;
    let mechanism = mechanisms::of(algorithm)?;
    let (message, mac) = (&input.message, &mac);
    request
        .kms
        .hsms
        .with_key(object, |hsm, key| async move { hsm.verify(&key, mechanism, message, mac).await })
        .await?;

    let fields =
        [("KeyId", Str(&key.arn)), ("MacValid", True), ("MacAlgorithm", Str(algorithm.name()))];
    request.reply_used(&key, &fields)
}
