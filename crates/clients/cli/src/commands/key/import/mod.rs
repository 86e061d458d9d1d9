//! `casemate key import`.

mod certificates;
mod private_key;

use std::path::PathBuf;

use casemate_keyfile::Reader;
use casemate_sdk::{AttributeType, Attributes, KeyType, ObjectClass, Refusal};
use casemate_usage::spelled;
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use super::generate::with_key_limits;
use crate::error::{Result, file_error};
use crate::keys::Keys;
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Import {
    /// Import an RSA, EC, Ed25519 or X25519 public key
    Pem(PublicKey),
    /// Import a private key with its public key and certificate chain, also from PKCS#12
    #[command(visible_alias = "pkcs12")]
    PrivateKey(private_key::PrivateKey),
    /// Import a certificate chain; it replaces that of the private key with the same label
    Certificate(certificates::Certificate),
}

#[derive(Debug, Args)]
pub(crate) struct PublicKey {
    /// Public key or certificate (PEM or DER)
    #[arg(long)]
    path: PathBuf,
    /// Label of the key
    #[arg(long)]
    label: String,
    /// Fail if the file contains another type of key
    #[arg(long, value_parser = spelled::<KeyTypeClass>())]
    key_type_class: Option<KeyTypeClass>,
    /// Attributes, as NAME=VALUE
    #[arg(long, num_args = 0..)]
    attributes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeyTypeClass {
    RsaPublic,
    EcPublic,
}

impl Import {
    pub(super) fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let imported = match self {
            Self::Pem(command) => command.run(keys, output),
            Self::PrivateKey(command) => command.run(keys, output),
            Self::Certificate(command) => command.run(keys, output),
        };
        // A private key is sent wrapped, and the HSM does not say why it rejects a wrapped key.
        let hint = "the HSM rejected the key in the file: an RSA key needs 2048 to 4096 bits and a public exponent of at least 65537, and an EC key needs a supported curve";
        imported.map_err(|error| {
            with_key_limits(error).hint_if(Refusal::WrappedKeyInvalid, || Some(hint.to_owned()))
        })
    }
}

impl PublicKey {
    fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let spki = Reader::default().public_key(&self.path)?;
        let base = Attributes::new().token(true).label(&self.label);
        let template = keys.template(base, ObjectClass::PublicKey, &self.attributes)?;
        let template = template.with_public_key(&spki).ok_or_else(|| {
            file_error(&self.path, "the key is invalid, or its algorithm or curve is not supported")
        })?;
        let is_rsa = template.number(AttributeType::KeyType) == Some(KeyType::Rsa.number());
        match (self.key_type_class, is_rsa) {
            (Some(KeyTypeClass::EcPublic), true) => {
                return Err(file_error(&self.path, "contains no EC public key"));
            }
            (Some(KeyTypeClass::RsaPublic), false) => {
                return Err(file_error(&self.path, "contains no RSA public key"));
            }
            _ => {}
        }
        let key = keys.keep(keys.client.create_object(template)?);
        let data = json!({ "key": keys.json(&key)?, "message": "Successfully imported key" });
        output.result(&format!("imported key {key}"), data);
        Ok(())
    }
}
