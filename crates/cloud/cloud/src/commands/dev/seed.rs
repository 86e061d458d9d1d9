//! The seed file of `dev run`. KMS creates each key; the root user then makes ordinary calls.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use casemate_aws_wire::{Blob, Code, Input, Protocol, validate};
use casemate_crypto::Secret;
use casemate_iam::{Call, Origin};
use casemate_kms::Kms;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ACCOUNT, REGION};
use crate::backend::Backend;
use crate::error::{Context as _, Exit, Result};
use crate::services::Services;

const THROTTLED_PAUSE: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    keys: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    id: String,
    material: Option<String>,
    material_file: Option<PathBuf>,
    #[serde(default)]
    aliases: Vec<String>,
    spec: Option<String>,
    usage: Option<String>,
    region: Option<String>,
    description: Option<String>,
    policy: Option<String>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

pub(super) struct Seed {
    file: PathBuf,
    keys: Vec<(Entry, Secret)>,
}

impl Entry {
    fn region(&self) -> &str {
        self.region.as_deref().unwrap_or(REGION)
    }

    fn arn(&self) -> String {
        format!("arn:aws:kms:{}:{ACCOUNT}:key/{}", self.region(), self.id)
    }

    fn spec(&self) -> &str {
        self.spec.as_deref().unwrap_or("SYMMETRIC_DEFAULT")
    }

    fn usage(&self) -> &str {
        self.usage.as_deref().unwrap_or("ENCRYPT_DECRYPT")
    }

    fn read_material(&self, seed_file: &Path) -> Result<Secret> {
        let material = match (&self.material, &self.material_file) {
            (Some(text), None) => {
                let bytes = serde_json::from_value::<Blob>(
                    text.split_whitespace().collect::<String>().into(),
                )
                .ok();
                Secret::from_slice(
                    &bytes.filter(|it| !it.is_empty()).ok_or("`material` is not Base64")?,
                )
            }
            (None, Some(file)) => {
                let key = casemate_keyfile::Reader::default()
                    .private_key(&seed_file.with_file_name("").join(file))?;
                Secret::from_slice(key.pkcs8())
            }
            _ => return Err("give either `material` or `material_file`".into()),
        };
        if !validate::is_region(self.region()) {
            return Err("`region` consists of lower-case letters, digits and hyphens".into());
        }
        Kms::check_seed(&self.arn(), self.spec(), self.usage()).map_err(|error| error.message)?;
        Ok(material)
    }

    /// The policy comes last, because it may deny the others.
    fn calls(&self) -> Vec<(&'static str, Value)> {
        let id = &self.id;
        let aliases = self
            .aliases
            .iter()
            .map(|alias| ("CreateAlias", json!({ "AliasName": alias, "TargetKeyId": id })));
        let description = self
            .description
            .iter()
            .map(|text| ("UpdateKeyDescription", json!({ "KeyId": id, "Description": text })));
        let tags = self.tags.iter().map(|(key, value)| {
            ("TagResource", json!({ "KeyId": id, "Tags": [{ "TagKey": key, "TagValue": value }] }))
        });
        let policy = self
            .policy
            .iter()
            .map(|policy| ("PutKeyPolicy", json!({ "KeyId": id, "Policy": policy })));
        aliases.chain(description).chain(tags).chain(policy).collect()
    }
}

impl Seed {
    pub(super) fn read(file: &Path) -> Result<Self> {
        let File { keys: entries } = crate::config::parse(file)?;
        let (mut keys, mut names) = (Vec::new(), BTreeSet::new());
        for entry in entries {
            let subject = format!("{}: key {}", file.display(), entry.id);
            for name in entry.aliases.iter().chain([&entry.id]) {
                if !names.insert((entry.region().to_owned(), name.clone())) {
                    return Err(format!("{subject}: {name} occurs twice").into());
                }
            }
            let material = entry.read_material(file).context(subject)?;
            keys.push((entry, material));
        }
        Ok(Self { file: file.into(), keys })
    }

    pub(super) async fn plant(
        &self,
        backend: &Backend,
        services: &Services,
        access_key_id: &str,
    ) -> Result<()> {
        for (entry, material) in &self.keys {
            let planted = async {
                let created =
                    services.kms.seed(&entry.arn(), entry.spec(), entry.usage(), material).await?;
                for (operation, input) in entry.calls() {
                    let call = |operation| {
                        call(backend, services, access_key_id, entry.region(), operation, &input)
                    };
                    match call(operation).await {
                        Err(error) if error.code == Code::AlreadyExistsException => {
                            call("UpdateAlias").await?;
                        }
                        // An earlier run has locked the key, or scheduled its deletion.
                        Err(error)
                            if !created
                                && [
                                    Code::AccessDeniedException,
                                    Code::KMSInvalidStateException,
                                ]
                                .contains(&error.code) => {}
                        other => other?,
                    }
                }
                Ok::<_, casemate_aws_wire::Error>(())
            };
            Box::pin(planted).await.map_err(|error| {
                let exit = if error.status < 500 { Exit::Configuration } else { Exit::Failed };
                exit.because(format!(
                    "{}: key {}: {}",
                    self.file.display(),
                    entry.id,
                    error.message
                ))
            })?;
        }
        Ok(())
    }
}

async fn call(
    backend: &Backend,
    services: &Services,
    access_key_id: &str,
    region: &str,
    operation: &str,
    input: &Value,
) -> casemate_aws_wire::Result<()> {
    let body = input.to_string();
    loop {
        let origin = Origin::new(backend.config.listen.ip(), "casemate-cloud dev run", true);
        let root = backend.iam.resume(access_key_id, &origin).await?;
        let input = Input { protocol: Protocol::Json, body: body.as_bytes() };
        match services
            .gateway
            .call("kms", &Call::new(operation, region, &root, &origin, input))
            .await
        {
            Err(error) if error.code == Code::ThrottlingException => {
                tokio::time::sleep(THROTTLED_PAUSE).await;
            }
            result => return result.map(drop),
        }
    }
}
