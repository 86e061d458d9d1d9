//! `casemate key attest` and `verify-attestation`.

use std::path::PathBuf;

use casemate_sdk::ObjectClass;
use casemate_sdk::admin::{KeyAttestation, trust_of};
use clap::Args;
use serde_json::{Map, json};

use crate::context::Context;
use crate::error::{Result, file_error};
use crate::input::{files, hex_values};

#[derive(Debug, Args)]
pub(crate) struct Attest {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    /// Output file
    #[arg(long, value_name = "FILE")]
    path: PathBuf,
    /// The verifier's challenge, up to 64 bytes
    #[arg(long, value_name = "HEX")]
    nonce: Option<String>,
}

impl Attest {
    pub(super) fn run(self, context: &Context) -> Result {
        let nonce = hex_values::nonce(self.nonce.as_deref().unwrap_or_default())?;
        context.with_keys(|keys| {
            let classes = [ObjectClass::PrivateKey, ObjectClass::SecretKey];
            let key = keys.select_of(&self.filter, &classes)?;
            files::write(&self.path, keys.client.attest(&key, &nonce)?.to_json()?)?;
            let (reference, path) = (key.to_string(), self.path.display().to_string());
            let text = format!("wrote the attestation of key {reference} to {path}");
            context.output.result(&text, json!({ "key-reference": reference, "path": path }));
            Ok(())
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct VerifyAttestation {
    /// File written by `key attest`
    #[arg(long, value_name = "FILE")]
    path: PathBuf,
    /// Fail unless the attested key has the public key in this file
    #[arg(long, value_name = "FILE")]
    public_key: Option<PathBuf>,
    /// Fail unless the attestation answers this challenge
    #[arg(long, value_name = "HEX")]
    nonce: Option<String>,
}

impl VerifyAttestation {
    pub(super) fn run(self, context: &Context) -> Result {
        let rejected = |cause| file_error(&self.path, cause);
        let attestation = KeyAttestation::from_json(&casemate_keyfile::read_text(&self.path)?);
        let attestation = attestation.map_err(rejected)?;
        let facts =
            attestation.verify(trust_of(&context.config_file()?.config)?).map_err(rejected)?;
        let read_key = |path: PathBuf| crate::input::prompt::key_reader(None).public_key(&path);
        let expected = [
            ("nonce", self.nonce.as_deref().map(hex_values::nonce).transpose()?),
            ("public-key", self.public_key.map(read_key).transpose()?),
        ];
        for (name, value) in expected {
            if value.is_some_and(|value| !facts.contains(&(name, &hex::encode(value)))) {
                return Err(file_error(
                    &self.path,
                    format!("the attested {name} is not the expected one"),
                ));
            }
        }
        let lines: String =
            facts.iter().map(|(name, value)| format!("\n{name}: {value}")).collect();
        let data: Map<_, _> =
            facts.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let claim = if attestation.is_inconclusive() {
            context.output.warning(
                "release 0.3 made this attestation: the key may come from a password, and its check value may be wrong; ask for a new attestation",
            );
            "the cluster signed this statement"
        } else {
            "the key was generated in the cluster and was never extractable"
        };
        context.output.result(&format!("verified: {claim}{lines}"), data.into());
        Ok(())
    }
}
