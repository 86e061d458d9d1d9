//! Key agreement: `DeriveSharedSecret` with ECDH, and `Encapsulate` and `Decapsulate` with ML-KEM.

use casemate_aws_wire::{Error, Output, Result};
use casemate_sdk::{AttributeType, EcdhKdf, Mechanism, MechanismType, Parameters};

use crate::errors::stop_dry_run;
use crate::hsm::keys::shared_secret_template;
use crate::model::algorithms::{AgreementAlgorithm, EncapsulationAlgorithm, Usage};
use crate::model::grant::GrantTokens;
use crate::public_key;
use crate::request::{KeyUse, Request};
use crate::wire::Field::{Bytes, Str};
use crate::wire::{Data, KeyId, Unsupported, input};

const ML_KEM_SECRET_BYTES: usize = 32;

input! {
    struct Derive {
        key_id: KeyId,
        key_agreement_algorithm: AgreementAlgorithm,
        public_key: Data<8192>,
        recipient: Option<Unsupported>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Encapsulate {
        key_id: KeyId,
        encapsulation_algorithm: EncapsulationAlgorithm,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Decapsulate {
        key_id: KeyId,
        encapsulation_algorithm: EncapsulationAlgorithm,
        shared_secret_ciphertext_blob: Data<6144>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
}

pub(super) async fn derive(request: &Request<'_>, input: Derive) -> Result<Output> {
    let key_use = KeyUse::new(Usage::Agree, input.key_agreement_algorithm.0, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;

    let material = key.current_material()?;
    let public_key =
        public_key::peer_point(&material.public_key, &input.public_key).ok_or_else(|| {
            Error::validation(format!("PublicKey must be a DER-encoded {} public key.", key.spec))
        })?;
    stop_dry_run(input.dry_run)?;

    let parameters = Parameters::Ecdh { kdf: EcdhKdf::None, shared_data: Vec::new(), public_key };
    let mechanism = Mechanism::new(MechanismType::Ecdh1Derive, parameters);
    let no_curve = || Error::internal(format!("{} keys are not on a curve", key.spec));
    let length = key.spec.coordinate_bytes().ok_or_else(no_curve)?;
    let secret = request.kms.hsms.with_key(material.hsm_object()?, |hsm, key| async move {
        hsm.derive_secret(&key, mechanism, length).await
    });
    let secret = secret.await?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("SharedSecret", Bytes(&secret)),
        ("KeyAgreementAlgorithm", Str(key_use.algorithm.name())),
        ("KeyOrigin", Str(key.origin.name())),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn encapsulate(request: &Request<'_>, input: Encapsulate) -> Result<Output> {
    let key_use =
        KeyUse::new(Usage::Encapsulate, input.encapsulation_algorithm.0, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;
    stop_dry_run(input.dry_run)?;

    let (ciphertext, secret) =
        public_key::encapsulate(&key.current_material()?.public_key, key.spec)?;
    let fields = [
        ("KeyId", Str(&key.arn)),
        ("SharedSecret", Bytes(secret.expose())),
        ("SharedSecretCiphertextBlob", Bytes(&ciphertext)),
        ("EncapsulationAlgorithm", Str(key_use.algorithm.name())),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn decapsulate(request: &Request<'_>, input: Decapsulate) -> Result<Output> {
    let key_use =
        KeyUse::new(Usage::Encapsulate, input.encapsulation_algorithm.0, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;
    stop_dry_run(input.dry_run)?;

    let ciphertext = input.shared_secret_ciphertext_blob.to_vec();
    let secret =
        request.kms.hsms.with_key_blocking(key.current_material()?.hsm_object()?, |hsm, key| {
            let template = shared_secret_template(ML_KEM_SECRET_BYTES);
            let secret = hsm.decapsulate(key, MechanismType::MlKem, ciphertext, template)?;
            hsm.attribute(&secret, AttributeType::Value)
        });
    let secret = secret.await?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("SharedSecret", Bytes(&secret)),
        ("EncapsulationAlgorithm", Str(key_use.algorithm.name())),
    ];
    request.reply_used(&key, &fields)
}
