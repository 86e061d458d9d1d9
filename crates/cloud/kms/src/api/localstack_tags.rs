//! Supports LocalStack's special tags, with which a caller of `CreateKey` chooses the new key's id
//! or material. Only development installations accept them.

use std::sync::atomic::Ordering;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_aws_wire::{Error, Member, Node, Path, Result};
use casemate_crypto::{Secret, container, digest};

use super::seed::is_key_id;
use super::tags::Tag;
use crate::Kms;
use crate::errors::ensure;
use crate::model::algorithms::{Kind, Spec, Usage};
use crate::model::key::{Key, Origin};

const ID: &str = "_custom_id_";
const MATERIAL: &str = "_custom_key_material_";

/// An RSA key of 4096 bits takes about 3,200 characters in Base64.
const MATERIAL_CHARACTERS_MAX: usize = 8192;

/// A tag in a `CreateKey` request. The material's tag may exceed the usual length. If the
/// installation treats that tag as an ordinary one, its length is checked later with the other
/// tags.
#[derive(serde::Serialize)]
#[serde(transparent)]
pub(super) struct NewTag(pub(super) Tag);

impl Member for NewTag {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        Tag::read(node, path).map(Self)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        let Tag { tag_key, tag_value } = &self.0;
        let is_material = tag_key.0 == MATERIAL && tag_value.len() <= MATERIAL_CHARACTERS_MAX;
        if is_material { Ok(()) } else { self.0.check(path) }
    }
}

impl Kms {
    /// Lets callers choose a new key's id and material through LocalStack's tags.
    pub fn accept_localstack_tags(&self) {
        self.accepts_localstack_tags.store(true, Ordering::Relaxed);
    }
}

/// The id and the material that the tags of one request specify.
#[derive(Default)]
pub(super) struct LocalStackTags {
    id: Option<String>,
    /// The key material, in Base64.
    material: Option<Secret>,
}

impl LocalStackTags {
    /// Extracts the special tags from a request. As in LocalStack, the id's tag stays on the key,
    /// and the material's tag is removed.
    pub(super) fn take(kms: &Kms, tags: Option<&mut Vec<NewTag>>) -> Self {
        let is_accepted = kms.accepts_localstack_tags.load(Ordering::Relaxed);
        let Some(tags) = tags.filter(|_| is_accepted) else { return Self::default() };

        let material = tags.extract_if(.., |tag| tag.0.tag_key.0 == MATERIAL).last();
        let id = tags.iter().find(|tag| tag.0.tag_key.0 == ID);
        Self {
            id: id.map(|tag| tag.0.tag_value.0.trim().into()),
            material: material.map(|tag| Secret::from_vec(tag.0.tag_value.0.into())),
        }
    }

    pub(super) const fn has_id(&self) -> bool {
        self.id.is_some()
    }

    pub(super) const fn has_material(&self) -> bool {
        self.material.is_some()
    }

    /// Sets the id of `key`, if one was given. Returns the given material in the form that
    /// [`Kms::load_material`] takes.
    pub(super) fn apply(&self, key: &mut Key) -> Result<Option<Secret>> {
        if let Some(id) = &self.id {
            ensure(is_key_id(id) && id.starts_with("mrk-") == key.regions.is_some(), || {
                Error::validation(format!(
                    "The tag {ID} must be a lower-case UUID, or for a multi-Region key mrk- and 32 \
                     hexadecimal digits."
                ))
            })?;
            key.id.clone_from(id);
        }

        let Some(encoded) = &self.material else { return Ok(None) };
        let invalid = |rule: &str| Error::validation(format!("The tag {MATERIAL} {rule}."));
        ensure(key.origin == Origin::Kms && key.usage != Usage::Encapsulate, || {
            invalid("needs the Origin AWS_KMS, and a KeySpec other than ML-KEM")
        })?;

        let bytes = BASE64_STANDARD.decode(encoded.expose().trim_ascii()).ok();
        let bytes = bytes.filter(|it| !it.is_empty()).ok_or_else(|| invalid("must be Base64"))?;
        let material = fit(key.spec, Secret::from_vec(bytes));
        material.map(Some).ok_or_else(|| invalid(&format!("is not a {} key", key.spec)))
    }
}

/// Converts given material to the length or encoding that `spec` needs. LocalStack accepts secret
/// keys of any length, and private keys in any DER form.
fn fit(spec: Spec, given: Secret) -> Option<Secret> {
    let value = given.expose();
    match spec.kind()? {
        Kind::Aes256 if value.len() == Kind::AES_256_BYTES => Some(given),
        Kind::Aes256 => Some(Secret::from_slice(&digest::sha256(&[value]))),
        // HMAC pads a short key with zeros, so the MACs stay the same.
        Kind::Hmac { bytes, bytes_max } => (value.len() <= bytes_max).then(|| {
            Secret::from_vec([value, &vec![0; bytes.saturating_sub(value.len())]].concat())
        }),
        Kind::Pair(_) => container::private_key(value).ok(),
    }
}
