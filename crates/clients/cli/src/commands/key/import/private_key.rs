//! `casemate key import private-key`.

use std::path::PathBuf;

use casemate_sdk::{AttributeType, Attributes, KeyType, ObjectClass};
use clap::Args;
use der::asn1::AnyRef;
use der::{Decode as _, Tag, Tagged as _};
use serde_json::json;

use super::certificates::{Batch, identifier, references};
use crate::commands::key::sharing::Access;
use crate::error::{Result, failed, file_error};
use crate::input::prompt::key_reader;
use crate::keys::Keys;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct PrivateKey {
    /// RSA, EC or Ed25519 key (PEM, DER or PKCS#12), possibly encrypted
    #[arg(long)]
    path: PathBuf,
    /// Label of the keys and the certificate, and their alias in a Java KeyStore
    #[arg(long)]
    label: String,
    /// The key's certificate with any of its issuers [default: those in the key's file]
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// File with the passphrase of an encrypted key; prompted for if omitted
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Attributes of the private key, as NAME=VALUE; by default it signs and is not extractable
    #[arg(long, num_args = 0..)]
    attributes: Vec<String>,
    #[command(flatten)]
    access: Access,
}

/// The type of a PKCS#8 key, with the usage that its algorithm has besides signing.
fn key_type(pkcs8: &[u8]) -> Option<(KeyType, AttributeType)> {
    let algorithm = *Vec::<AnyRef<'_>>::from_der(pkcs8).ok()?.get(1)?;
    let oid = *algorithm.decode_as::<Vec<AnyRef<'_>>>().ok()?.first()?;
    match (oid.tag(), oid.value()) {
        // rsaEncryption (RFC 8017), id-ecPublicKey (RFC 5480) and id-Ed25519 (RFC 8410).
        (Tag::ObjectIdentifier, [42, 134, 72, 134, 247, 13, 1, 1, 1]) => {
            Some((KeyType::Rsa, AttributeType::Decrypt))
        }
        (Tag::ObjectIdentifier, [42, 134, 72, 206, 61, 2, 1]) => {
            Some((KeyType::Ec, AttributeType::Derive))
        }
        (Tag::ObjectIdentifier, [43, 101, 112]) => Some((KeyType::EcEdwards, AttributeType::Sign)),
        _ => None,
    }
}

impl PrivateKey {
    pub(super) fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let (client, label) = (keys.client, self.label.as_str());
        let (key, chain) = key_reader(self.passphrase_file.as_deref())
            .key_and_chain(&self.path, self.certificate.as_deref())?;
        let unsupported = || file_error(&self.path, "only RSA, EC and Ed25519 keys are supported");
        let (key_type, usage) = key_type(key.pkcs8()).ok_or_else(unsupported)?;
        let named = Attributes::new().label(label);
        let taken = keys.find_of(&named, &[ObjectClass::PrivateKey, ObjectClass::SecretKey])?;
        if let Some(other) = taken.first() {
            return Err(failed(format!("key {other} already has the label {label:?}")));
        }

        // A session copy validates the key and yields its public key before anything is stored.
        let copy = client.import_private_key(key_type, key.pkcs8(), Attributes::new())?;
        let spki = client.public_key_der(&copy)?;
        let stored = self.access.shared(named.token(true).id(identifier(&spki)?));
        let private = self
            .access
            .guarded(stored.clone())
            .extractable(false)
            .with_flag(AttributeType::Sign, true);
        let private = keys.template(
            private.with_flag(usage, true),
            ObjectClass::PrivateKey,
            &self.attributes,
        )?;
        let id = private.bytes(AttributeType::Id).unwrap_or_default().to_vec();
        if private.flag(AttributeType::Token) == Some(false) {
            return Err(failed("an imported key must be a token key, like its certificates"));
        }
        let public = stored.id(id.as_slice()).with_flag(AttributeType::Verify, true);
        let public = public.with_flag(AttributeType::Encrypt, key_type == KeyType::Rsa);

        let mut batch = Batch::new(client);
        let known = Attributes::new().class(ObjectClass::PublicKey).label(label).id(id.as_slice());
        let known = known.with_bytes(AttributeType::PublicKeyInfo, &*spki);
        let public = public.with_public_key(&spki).ok_or_else(unsupported)?;
        let public = batch.unless_present(known, || client.create_object(public))?;
        let certificates =
            chain.as_ref().map(|chain| batch.chain(chain, label, &id)).transpose()?;
        let superseded = batch.key_store_chain(chain.as_ref(), label)?;
        // Last, because it may not be destroyable.
        let private = keys.keep(client.import_private_key(key_type, key.pkcs8(), private)?);
        batch.commit();
        superseded.iter().try_for_each(|old| client.destroy(old))?;

        let (public, certificates) = (keys.keep(public), certificates.unwrap_or_default());
        output.result(
            &format!(
                "imported private key {private}, public key {public} and {} certificate(s)",
                certificates.len()
            ),
            json!({
                "private_key": keys.json(&private)?,
                "public_key": keys.json(&public)?,
                "certificates": references(&certificates),
                "message": "Successfully imported key",
            }),
        );
        Ok(())
    }
}
