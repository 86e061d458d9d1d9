//! Encrypt, Decrypt and ReEncrypt.

use std::sync::Arc;

use casemate_aws_wire::{Error, Output, Result, Tags};
use casemate_database::Record;
use casemate_sdk::Buffer;
use serde_json::json;

use crate::ciphertext::{self, Ciphertext, NewBlob};
use crate::errors::{ensure, invalid_ciphertext, invalid_state, stop_dry_run};
use crate::hsm::mechanisms;
use crate::model::algorithms::{Algorithm, EncryptionAlgorithm, Scheme, Spec, Usage};
use crate::model::grant::GrantTokens;
use crate::model::key::Origin;
use crate::public_key;
use crate::request::{Found, KeyUse, Permission, Request};
use crate::state::LoadedKey;
use crate::wire::Field::{Absent, Bytes, Str};
use crate::wire::{Data, EncryptionContext, KeyId, Unsupported, enumeration, input};

const FROM: &str = "kms:ReEncryptFrom";
const TO: &str = "kms:ReEncryptTo";

enumeration! {
    enum Modifier { IgnoreCiphertext = "IGNORE_CIPHERTEXT" }
}

input! {
    struct Encrypt {
        key_id: KeyId,
        plaintext: Data<4096>,
        encryption_context: EncryptionContext,
        encryption_algorithm: Option<EncryptionAlgorithm>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
    }
    struct Decrypt {
        key_id: Option<KeyId>,
        ciphertext_blob: Option<Data<6144>>,
        encryption_context: EncryptionContext,
        encryption_algorithm: Option<EncryptionAlgorithm>,
        recipient: Option<Unsupported>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
        dry_run_modifiers: Option<Vec<Modifier>>,
    }
    struct ReEncrypt {
        ciphertext_blob: Option<Data<6144>>,
        source_key_id: Option<KeyId>,
        source_encryption_context: EncryptionContext,
        source_encryption_algorithm: Option<EncryptionAlgorithm>,
        destination_key_id: KeyId,
        destination_encryption_context: EncryptionContext,
        destination_encryption_algorithm: Option<EncryptionAlgorithm>,
        grant_tokens: GrantTokens,
        dry_run: Option<bool>,
        dry_run_modifiers: Option<Vec<Modifier>>,
    }
}

pub(super) fn key_use<'a>(
    algorithm: Option<EncryptionAlgorithm>,
    context: &'a Tags,
    tokens: &'a GrantTokens,
) -> KeyUse<'a> {
    KeyUse {
        permission: Permission { context: Some(context), ..Permission::default() },
        ..KeyUse::new(Usage::Encrypt, algorithm.map_or(Algorithm::Symmetric, |it| it.0), tokens)
    }
}

fn check_length(spec: Spec, algorithm: Algorithm, length: usize) -> Result<()> {
    let Some(Scheme::Oaep(hash)) = algorithm.scheme() else { return Ok(()) };
    let max = spec.modulus_bytes().map_or(0, |bytes| bytes - 2 * hash.output_bytes() - 2);
    ensure(length <= max, || {
        Error::validation(format!(
            "Algorithm {algorithm} and key spec {spec} cannot encrypt data larger than {max} bytes."
        ))
    })
}

pub(super) async fn encrypt_with(
    request: &Request<'_>,
    key: &LoadedKey,
    algorithm: Algorithm,
    context: &Tags,
    plaintext: Buffer,
) -> Result<NewBlob> {
    let material = key.current_material()?;
    if algorithm != Algorithm::Symmetric {
        let body = public_key::encrypt(&material.public_key, algorithm, &plaintext)?.into();
        return Ok(NewBlob { header: None, body });
    }

    let header = &ciphertext::header(&key.id, &material.id)?;
    let envelope = request.kms.hsms.with_key(material.hsm_object()?, |hsm, key| async move {
        hsm.encrypt(&key, ciphertext::mechanism(header, context), plaintext).await
    });
    let envelope = envelope.await?.data;
    request.complete_blob(key, *header, context, envelope).await
}

/// The input of a decryption.
enum Source<'a> {
    Symmetric(Ciphertext<'a>),
    Rsa(Algorithm, &'a [u8]),
    /// A dry run with `IGNORE_CIPHERTEXT`.
    Ignored,
}

impl<'a> Source<'a> {
    fn new(
        blob: Option<&'a [u8]>,
        algorithm: Algorithm,
        dry_run: Option<bool>,
        modifiers: Option<&[Modifier]>,
    ) -> Result<Self> {
        if dry_run == Some(true)
            && modifiers.is_some_and(|it| it.contains(&Modifier::IgnoreCiphertext))
        {
            return Ok(Self::Ignored);
        }

        let blob = blob.ok_or_else(|| Error::validation("CiphertextBlob is required."))?;
        match algorithm {
            Algorithm::Symmetric => {
                Ciphertext::parse(blob).map(Self::Symmetric).ok_or_else(invalid_ciphertext)
            }
            _ => Ok(Self::Rsa(algorithm, blob)),
        }
    }

    async fn find_key(
        &self,
        request: &Request<'_>,
        action: &str,
        name: Option<&'a str>,
    ) -> Result<Found<'a>> {
        let mut found = match (name, self) {
            (Some(name), _) => request.find_for(action, name).await?,
            (None, Self::Symmetric(blob)) => {
                let key = request.kms.key_in(request.call.region, &blob.key_id).await?;
                Found::unnamed(key.ok_or_else(|| request.unknown_ciphertext_key(action))?)
            }
            (None, _) => return Err(Error::validation("A key id is required for this request.")),
        };

        // If the cached key lacks the ciphertext's material, another front end may have rotated the
        // key a moment ago.
        if let Self::Symmetric(blob) = self
            && *blob.key_id == found.key.id
            && found.key.materials.iter().all(|material| material.id != *blob.material_id)
        {
            let reloaded = Box::pin(request.kms.load_key(&found.key.id())).await?;
            found.key = reloaded.map_or(found.key, Arc::new);
        }
        Ok(found)
    }

    /// Adds the id of the key that the ciphertext names. As at AWS, a mismatch is then reported
    /// before any error about the key's state or usage.
    fn key_use<'b>(&'b self, key_use: KeyUse<'b>) -> KeyUse<'b> {
        let key_id = if let Self::Symmetric(blob) = self { Some(&*blob.key_id) } else { None };
        KeyUse { key_id, ..key_use }
    }

    async fn decrypt(
        &self,
        request: &Request<'_>,
        key: &LoadedKey,
        context: &Tags,
    ) -> Result<Buffer> {
        // The key's origin decides whether there is an outer layer. If the blob decided, a caller
        // could bypass the proxy by leaving the layer out.
        let has_outer_layer = key.origin == Origin::Xks;
        let (material, mechanism, data) = match self {
            Self::Ignored => return Ok(Buffer::default()),
            Self::Rsa(algorithm, data) => {
                (key.current_material()?, mechanisms::of(*algorithm)?, Buffer::from(*data))
            }
            Self::Symmetric(blob) => {
                let material = key.materials.iter().find(|it| it.id == *blob.material_id);
                let mechanism = ciphertext::mechanism(blob.header, context);
                let material = material.ok_or_else(invalid_ciphertext)?;
                let envelope = if has_outer_layer {
                    Box::pin(request.remove_outer_layer(key, blob, context)).await?
                } else {
                    blob.envelope.into()
                };
                (material, mechanism, envelope)
            }
        };

        let decrypted = request.kms.hsms.with_key(material.hsm_object()?, |hsm, key| async move {
            hsm.decrypt(&key, mechanism, data).await
        });
        match decrypted.await {
            Err(error) if has_outer_layer && error == invalid_ciphertext() => Err(invalid_state(
                "The external key store proxy returned data that this KMS key did not encrypt.",
            )),
            result => result,
        }
    }

    fn material_id(&self) -> Option<&str> {
        if let Self::Symmetric(blob) = self { Some(&blob.material_id) } else { None }
    }
}

pub(super) async fn encrypt(request: &Request<'_>, input: Encrypt) -> Result<Output> {
    let context = &input.encryption_context.0;
    let key_use = key_use(input.encryption_algorithm, context, &input.grant_tokens);
    let key = request.usable_key(&input.key_id, key_use).await?;
    let algorithm = key_use.algorithm;
    check_length(key.spec, algorithm, input.plaintext.len())?;
    stop_dry_run(input.dry_run)?;

    let plaintext = Buffer::from(input.plaintext.into_vec());
    let blob = encrypt_with(request, &key, algorithm, context, plaintext).await?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("CiphertextBlob", blob.field()),
        ("EncryptionAlgorithm", Str(algorithm.name())),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn decrypt(request: &Request<'_>, input: Decrypt) -> Result<Output> {
    let context = &input.encryption_context.0;
    let key_use = key_use(input.encryption_algorithm, context, &input.grant_tokens);

    let blob = input.ciphertext_blob.as_deref();
    let modifiers = input.dry_run_modifiers.as_deref();
    let source = Source::new(blob, key_use.algorithm, input.dry_run, modifiers)?;
    let found = source.find_key(request, request.action, input.key_id.as_deref()).await?;
    let key = request.admit_use(found, source.key_use(key_use)).await?;

    let plaintext = source.decrypt(request, &key, context).await?;
    stop_dry_run(input.dry_run)?;

    let fields = [
        ("KeyId", Str(&key.arn)),
        ("Plaintext", Bytes(&plaintext)),
        ("EncryptionAlgorithm", Str(key_use.algorithm.name())),
        ("KeyMaterialId", source.material_id().map_or(Absent, Str)),
    ];
    request.reply_used(&key, &fields)
}

pub(super) async fn re_encrypt(request: &Request<'_>, input: ReEncrypt) -> Result<Output> {
    let old_context = &input.source_encryption_context.0;
    let new_context = &input.destination_encryption_context.0;
    let mut from = key_use(input.source_encryption_algorithm, old_context, &input.grant_tokens);
    let mut to = key_use(input.destination_encryption_algorithm, new_context, &input.grant_tokens);

    let blob = input.ciphertext_blob.as_deref();
    let modifiers = input.dry_run_modifiers.as_deref();
    let source = Source::new(blob, from.algorithm, input.dry_run, modifiers)?;
    let old = source.find_key(request, FROM, input.source_key_id.as_deref()).await?;
    let new = request.find_for(TO, &input.destination_key_id).await?;

    let conditions =
        &[("kms:reencryptonsamekey", if old.key.id == new.key.id { "true" } else { "false" })];
    from.permission = Permission { action: Some(FROM), conditions, ..from.permission };
    to.permission = Permission { action: Some(TO), conditions, ..to.permission };

    if old.key.account != new.key.account {
        // Each owner sees only the half of the request that concerns its key.
        let source =
            json!({ "sourceKeyId": input.source_key_id, "sourceEncryptionContext": old_context });
        let destination = json!({
            "destinationKeyId": input.destination_key_id,
            "destinationEncryptionContext": new_context,
        });
        request.call.record_parameters_for(&old.key.account, &source);
        request.call.record_parameters_for(&new.key.account, &destination);
    }

    let old = request.admit_use(old, source.key_use(from)).await?;
    let new = request.admit_use(new, to).await?;

    let plaintext = source.decrypt(request, &old, old_context).await?;
    check_length(new.spec, to.algorithm, plaintext.len())?;
    stop_dry_run(input.dry_run)?;

    let blob = encrypt_with(request, &new, to.algorithm, new_context, plaintext).await?;
    let material = new.materials.last().filter(|_| new.spec == Spec::Symmetric);

    let fields = [
        ("KeyId", Str(&new.arn)),
        ("CiphertextBlob", blob.field()),
        ("SourceKeyId", Str(&old.arn)),
        ("SourceEncryptionAlgorithm", Str(from.algorithm.name())),
        ("SourceKeyMaterialId", source.material_id().map_or(Absent, Str)),
        ("DestinationEncryptionAlgorithm", Str(to.algorithm.name())),
        ("DestinationKeyMaterialId", material.map_or(Absent, |it| Str(&it.id))),
    ];
    request.record_use(&old);
    request.reply_used(&new, &fields)
}
