//! Keys with a given id and material, for development installations.

use casemate_aws_wire::{AccountId, Arn, Code, Error, Region, Result};
use casemate_crypto::Secret;
use casemate_database::Record as _;
use casemate_sdk::{AttributeType, Attributes, Client, KeySpec, MechanismType, Object, Refusal};
use serde::de::DeserializeOwned;

use super::policies;
use crate::Kms;
use crate::errors::ensure;
use crate::hsm::keys;
use crate::model::algorithms::{Spec, Usage};
use crate::model::key::{Key, Material, Regions};
use crate::object_counts::ObjectQuota;
use crate::storage;

fn named<T: DeserializeOwned>(what: &str, name: &str) -> Result<T> {
    let value = serde_json::from_value(name.into()).ok();
    value.ok_or_else(|| Error::validation(format!("{name} is not a {what}")))
}

/// Whether `id` is a key id in lower case. A ciphertext's header can encode only such ids.
pub(super) fn is_key_id(id: &str) -> bool {
    let (digits, lengths) =
        id.strip_prefix("mrk-").map_or((id, &[8, 4, 4, 4, 12][..]), |digits| (digits, &[32]));
    digits.split('-').map(str::len).eq(lengths.iter().copied())
        && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

fn new_key(arn: &str, spec: &str, usage: &str) -> Result<Key> {
    let valid = |condition, message: &str| ensure(condition, || Error::validation(message));
    let (spec, usage): (Spec, Usage) = (named("KeySpec", spec)?, named("KeyUsage", usage)?);
    let arn = Arn::parse(arn).ok_or_else(|| Error::validation("the ARN is invalid"))?;
    let id = arn.resource.strip_prefix("key/").unwrap_or_default();

    valid(is_key_id(id), "an id is a lower-case UUID, or mrk- and 32 hexadecimal digits")?;
    valid(
        !spec.algorithms(usage).is_empty(),
        &format!("{spec} keys cannot have the usage {usage}"),
    )?;
    valid(
        spec.kind().is_some() && usage != Usage::Encapsulate,
        &format!("{spec} keys cannot be seeded"),
    )?;

    let account = AccountId::new(arn.account);
    let region = Region::new(arn.region);
    let regions = Regions { primary: region.clone(), replicas: [].into() };
    Ok(Key {
        id: id.into(),
        spec,
        usage,
        regions: id.starts_with("mrk-").then_some(regions),
        ..Key::new(&account, &region, policies::or_default(None, &account))
    })
}

impl Kms {
    /// Checks the arguments of [`Self::seed`] that need no HSM.
    pub fn check_seed(arn: &str, spec: &str, usage: &str) -> Result<()> {
        new_key(arn, spec, usage).map(drop)
    }

    /// Creates a key with the given material and the default policy.
    ///
    /// `material` is a secret key's bytes, or PKCS#8. Returns false if the key already exists with
    /// this material, and fails if it exists with another spec, usage or material.
    pub async fn seed(
        &self,
        arn: &str,
        spec: &str,
        usage: &str,
        material: &Secret,
    ) -> Result<bool> {
        let mut key = new_key(arn, spec, usage)?;
        let mut material = self.load_material(&key, material).await?;

        let mut tx = self.database.begin().await?;
        if let Some(existing) = tx.get::<Key>(&key.id()).await? {
            let same = (existing.spec, existing.usage) == (key.spec, key.usage)
                && existing.materials.iter().any(|known| known.id == material.id);
            storage::discard(&mut tx, &mut material).await?;
            tx.commit().await?;
            let differs = || Error::validation("it exists with another spec, usage or material");
            return ensure(same, differs).map(|()| false);
        }

        storage::adopt(&mut tx, &material).await?;
        key.materials.push(material);
        storage::insert(&mut tx, &mut key, self.quotas.keys).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Loads plaintext material into a service cluster. As for imported material, the material's id
    /// is derived from its value.
    pub(super) async fn load_material(&self, key: &Key, value: &Secret) -> Result<Material> {
        let mut functions = keys::functions(key.spec, key.usage).to_vec();
        // A secret key's fingerprint is a MAC, so the key must be allowed to sign.
        functions.extend((key.spec == Spec::Symmetric).then_some(AttributeType::Sign));
        let template = keys::template(key.spec, &functions, &key.arn());

        let spec = key.spec;
        let value = std::sync::Arc::new(Secret::from_slice(value.expose()));
        let load = move |client: &Client, template| {
            let mechanism = MechanismType::AesKeyWrapKwp;
            let usage = [AttributeType::Encrypt, AttributeType::Unwrap];
            let usage =
                usage.into_iter().fold(Attributes::new(), |all, it| all.with_flag(it, true));
            let transport: Object = client.generate_key(KeySpec::Aes256, usage)?.into();
            let wrapped = client.encrypt(&transport, mechanism, value.expose())?;
            keys::unwrap(client, &transport, mechanism.into(), &wrapped.data, spec, template)
                .map_err(|error| {
                    error.refusal().map_or(error, |_| Refusal::WrappedKeyInvalid.into())
                })
        };

        let location = self.hsms.service_locations().await?.swap_remove(0);
        self.create_material(key, ObjectQuota::NONE, location, template, load).await.map_err(
            |error| match error.code {
                Code::InvalidCiphertextException => {
                    Error::validation(format!("its material is not a {spec} key"))
                }
                _ => error,
            },
        )
    }
}
