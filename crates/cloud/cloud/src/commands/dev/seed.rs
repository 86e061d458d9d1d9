//! The seed file of `dev run`, which defines KMS keys with fixed ids and material.
//!
//! Each key is created directly in KMS. Its aliases, description, tags and policy are then set
//! through ordinary API calls as the root user.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Blob, Code, Input, Protocol, Region, validate};
use casemate_crypto::Secret;
use casemate_iam::{Call, Gateway, Iam, Origin};
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_kms::Kms;
use serde::Deserialize;
use serde_json::{Value, json};

use super::account::{Account, DEFAULT_ID};
use crate::services::Services;

const THROTTLED_PAUSE: Duration = Duration::from_millis(20);
const THROTTLED_TIMEOUT: Duration = Duration::from_secs(30);
/// The variable that names the seed file of local-kms, another KMS emulator, and that file's
/// default path.
const LOCAL_KMS_SEED: (&str, &str) = ("KMS_SEED_PATH", "/init/seed.yaml");
const LOCAL_KMS_HINT: &str = "Casemate's seed file is TOML, with a [[keys]] table for each key: KeyId \
    becomes `id`, the last of BackingKeys becomes `material` in Base64, PrivateKeyPem goes into a \
    `material_file` with `spec` and `usage`, and each AliasName goes into `aliases`";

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
    #[serde(default)]
    region: Region,
    description: Option<String>,
    policy: Option<String>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

#[derive(Default)]
pub(super) struct Seed {
    file: PathBuf,
    keys: Vec<(Entry, Secret)>,
}

impl Entry {
    fn arn(&self, account: &AccountId) -> String {
        format!("arn:aws:kms:{}:{account}:key/{}", self.region, self.id)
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

        if !validate::is_region(&self.region) {
            return Err("`region` consists of lower-case letters, digits and hyphens".into());
        }
        Kms::check_seed(&self.arn(&DEFAULT_ID), self.spec(), self.usage())
            .map_err(|error| error.message)?;
        Ok(material)
    }

    /// Returns the API calls that configure the key. The policy comes last, because it may deny the
    /// other calls.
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
        let tags = self.tags.iter().map(|(key, value)| json!({ "TagKey": key, "TagValue": value }));
        let tags = (!self.tags.is_empty())
            .then(|| ("TagResource", json!({ "KeyId": id, "Tags": Vec::from_iter(tags) })));
        let policy = self
            .policy
            .iter()
            .map(|policy| ("PutKeyPolicy", json!({ "KeyId": id, "Policy": policy })));

        aliases.chain(description).chain(tags).chain(policy).collect()
    }
}

fn is_from_local_kms(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("Keys:") || line.starts_with("Aliases:"))
}

impl Seed {
    /// Reads and validates the seed file. `region` is the default for keys that name none. `served`
    /// lists the served regions, and is empty if all are served.
    pub(super) fn read(file: Option<&Path>, region: &Region, served: &[Region]) -> Result<Self> {
        let Some(file) = file else {
            let (variable, default) = LOCAL_KMS_SEED;
            if std::env::var_os(variable).is_some() || Path::new(default).exists() {
                tracing::warn!(
                    "local-kms's seed file is ignored: name ours with --seed or CASEMATE_DEV_SEED. \
                     {LOCAL_KMS_HINT}"
                );
            }
            return Ok(Self::default());
        };

        let File { keys: entries } =
            casemate_installation::config::parse(file).map_err(|error| {
                match casemate_keyfile::read_text(file).is_ok_and(|text| is_from_local_kms(&text)) {
                    true => {
                        format!("{} is in local-kms's format. {LOCAL_KMS_HINT}", file.display())
                            .into()
                    }
                    false => error,
                }
            })?;

        let (mut keys, mut names) = (Vec::new(), BTreeSet::new());
        for mut entry in entries {
            let subject = format!("{}: key {}", file.display(), entry.id);
            if entry.region.is_empty() {
                entry.region = region.clone();
            }
            if !served.is_empty() && !served.contains(&entry.region) {
                return Err(format!("{subject}: --regions lacks {}", entry.region).into());
            }

            for name in entry.aliases.iter().chain([&entry.id]) {
                if !names.insert((entry.region.clone(), name.clone())) {
                    return Err(format!("{subject}: {name} occurs twice").into());
                }
            }

            let material = entry.read_material(file).context(subject)?;
            keys.push((entry, material));
        }
        Ok(Self { file: file.into(), keys })
    }
}

/// Creates the keys of a seed, at the start and at each reset.
pub(super) struct Seeder {
    seed: Seed,
    pub(super) account: Account,
    pub(super) iam: Arc<Iam>,
    pub(super) kms: Arc<Kms>,
    gateway: Arc<Gateway>,
    address: IpAddr,
}

impl Seeder {
    pub(super) fn new(
        seed: Seed,
        account: Account,
        backend: &Backend,
        services: &Services,
    ) -> Self {
        let (kms, gateway) = (Arc::clone(&services.kms), Arc::clone(&services.gateway));
        let (iam, address) = (Arc::clone(&backend.iam), backend.config.listen.ip());
        Self { seed, account, iam, kms, gateway, address }
    }

    pub(super) async fn create_keys(&self) -> Result<()> {
        for (entry, material) in &self.seed.keys {
            Box::pin(self.create_key(entry, material)).await.map_err(|error| {
                let exit = if error.status < 500 { Exit::Configuration } else { Exit::Failed };
                let file = self.seed.file.display();
                exit.because(format!("{file}: key {}: {}", entry.id, error.message))
            })?;
        }
        Ok(())
    }

    async fn create_key(&self, entry: &Entry, material: &Secret) -> casemate_aws_wire::Result<()> {
        let arn = entry.arn(&self.account.id);
        let created = self.kms.seed(&arn, entry.spec(), entry.usage(), material).await?;

        let is_locked = [Code::AccessDeniedException, Code::KMSInvalidStateException];
        for (operation, input) in entry.calls() {
            match self.call(&entry.region, operation, &input).await {
                Err(error) if error.code == Code::AlreadyExistsException => {
                    self.call(&entry.region, "UpdateAlias", &input).await?;
                }
                // The key existed already, and in an earlier run its policy was restricted or its
                // deletion was scheduled.
                Err(error) if !created && is_locked.contains(&error.code) => {}
                other => other?,
            }
        }
        Ok(())
    }

    /// Calls KMS as the root user, and retries while the call is throttled.
    async fn call(
        &self,
        region: &Region,
        operation: &str,
        input: &Value,
    ) -> casemate_aws_wire::Result<()> {
        let (body, began) = (input.to_string(), Instant::now());
        loop {
            let origin = Origin::new(self.address, "casemate-cloud dev run", true);
            let root = self.iam.resume(&self.account.key.id, &origin).await?;
            let input = Input { protocol: Protocol::Json, body: body.as_bytes() };
            let call = Call::new(operation, region, &root, &origin, input);
            match self.gateway.call("kms", &call).await {
                Err(error)
                    if error.code == Code::ThrottlingException
                        && began.elapsed() < THROTTLED_TIMEOUT =>
                {
                    tokio::time::sleep(THROTTLED_PAUSE).await;
                }
                result => return result.map(drop),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_key_is_named_with_its_form() {
        let keys = casemate_config::survey::<super::File>().unwrap();
        assert!(keys.contains(&"keys.material".to_owned()));
    }
}
