//! Lists of PKCS#11 attributes.

use std::fmt;

use casemate_crypto::Wiped;
use casemate_protocol::{Attribute, AttributeType, KeyType, ObjectClass, Template};
use prost::Message as _;

use crate::{Refusal, Result};

/// Attributes of an object, a template for a new one, or a search filter.
///
/// Values are wiped on drop and never printed, because they can be key material.
#[derive(Clone, Default)]
pub struct Attributes(pub(crate) Template);

impl Attributes {
    /// An empty list. As a template it describes a sensitive, non-extractable session key.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `CKA_LABEL`.
    #[must_use]
    pub fn label(self, label: &str) -> Self {
        self.with_bytes(AttributeType::Label, label)
    }

    /// Sets `CKA_ID`.
    #[must_use]
    pub fn id(self, id: impl Into<Vec<u8>>) -> Self {
        self.with_bytes(AttributeType::Id, id)
    }

    /// Sets `CKA_TOKEN`: whether the cluster stores the object.
    #[must_use]
    pub fn token(self, token: bool) -> Self {
        self.with_flag(AttributeType::Token, token)
    }

    /// Sets `CKA_EXTRACTABLE`: whether the key can be wrapped.
    #[must_use]
    pub fn extractable(self, extractable: bool) -> Self {
        self.with_flag(AttributeType::Extractable, extractable)
    }

    /// Sets `CKA_CLASS`.
    #[must_use]
    pub fn class(self, class: ObjectClass) -> Self {
        self.with_number(AttributeType::Class, class.number())
    }

    /// Sets `CKA_KEY_TYPE`.
    #[must_use]
    pub fn key_type(self, key_type: KeyType) -> Self {
        self.with_number(AttributeType::KeyType, key_type.number())
    }

    /// Shares a new token object with other crypto users.
    #[must_use]
    pub fn shared_with(self, users: &[impl AsRef<str>]) -> Self {
        let names: Vec<_> = users.iter().map(AsRef::as_ref).collect();
        if names.is_empty() {
            self
        } else {
            self.with_bytes(AttributeType::SharedUsers, names.join(","))
        }
    }

    /// Sets how many of a new key's users must approve wrapping, sharing or modifying it. Below 2, none.
    #[must_use]
    pub fn manage_quorum(self, value: u64) -> Self {
        if value < 2 { self } else { self.with_number(AttributeType::ManageQuorum, value) }
    }

    /// Sets how many of a new key's users must approve each use of it. Below 2, none.
    #[must_use]
    pub fn use_quorum(self, value: u64) -> Self {
        if value < 2 { self } else { self.with_number(AttributeType::UseQuorum, value) }
    }

    /// Returns the names in [`AttributeType::SharedUsers`].
    #[must_use]
    pub fn shared_users(&self) -> Vec<String> {
        let names =
            String::from_utf8_lossy(self.bytes(AttributeType::SharedUsers).unwrap_or_default());
        names.split_terminator(',').map(str::to_owned).collect()
    }

    /// Sets a Boolean attribute.
    #[must_use]
    pub fn with_flag(self, attribute: AttributeType, value: bool) -> Self {
        self.with_bytes(attribute, [u8::from(value)])
    }

    /// Sets a numeric attribute.
    #[must_use]
    pub fn with_number(self, attribute: AttributeType, value: u64) -> Self {
        self.with_bytes(attribute, value.to_be_bytes())
    }

    /// Sets a byte string, text or big-endian integer.
    #[must_use]
    pub fn with_bytes(mut self, attribute: AttributeType, value: impl Into<Vec<u8>>) -> Self {
        self.0.set(Attribute::new(attribute, value));
        self
    }

    /// Removes an attribute.
    #[must_use]
    pub fn without(mut self, attribute: AttributeType) -> Self {
        let removed = self.0.attributes.extract_if(.., |entry| entry.number == attribute.number());
        removed.for_each(|entry| drop(Wiped::from(entry.value)));
        self
    }

    /// Sets an attribute unless it is present.
    pub(crate) fn or_bytes(self, attribute: AttributeType, value: impl Into<Vec<u8>>) -> Self {
        if self.bytes(attribute).is_some() { self } else { self.with_bytes(attribute, value) }
    }

    /// Appends an attribute by its `CKA_*` number, encoded as [`ValueForm`](crate::ValueForm) describes.
    ///
    /// An exact repetition is dropped. The HSM rejects unknown numbers and conflicting values.
    pub fn push_encoded(&mut self, number: u64, value: Vec<u8>) {
        let attribute = Attribute { number, value };
        if self.0.attributes.contains(&attribute) {
            drop(Wiped::from(attribute.value));
        } else {
            self.0.attributes.push(attribute);
        }
    }

    /// Returns a Boolean attribute, if it is present and well-formed.
    #[must_use]
    pub fn flag(&self, attribute: AttributeType) -> Option<bool> {
        self.0.flag(attribute).ok().flatten()
    }

    /// Returns a numeric attribute, if it is present and well-formed.
    #[must_use]
    pub fn number(&self, attribute: AttributeType) -> Option<u64> {
        self.0.number(attribute).ok().flatten()
    }

    /// Returns the encoded value of an attribute.
    #[must_use]
    pub fn bytes(&self, attribute: AttributeType) -> Option<&[u8]> {
        self.0.bytes(attribute)
    }

    /// Iterates over `CKA_*` numbers and encoded values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &[u8])> {
        self.0.attributes.iter().map(|entry| (entry.number, entry.value.as_slice()))
    }

    /// Encodes the list as the value of a nested template, such as `CKA_WRAP_TEMPLATE`.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.encode_to_vec()
    }

    /// Decodes the value of a nested template.
    ///
    /// # Errors
    /// [`Refusal::Malformed`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Template::decode(bytes).map(Self).map_err(|_error| Refusal::Malformed.into())
    }

    pub(crate) fn object_class(&self) -> Option<ObjectClass> {
        self.0.class().ok().flatten()
    }

    pub(crate) fn into_wire(mut self) -> Template {
        std::mem::take(&mut self.0)
    }
}

impl Drop for Attributes {
    fn drop(&mut self) {
        for attribute in self.0.attributes.drain(..) {
            drop(Wiped::from(attribute.value));
        }
    }
}

impl fmt::Debug for Attributes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |entry: &Attribute| entry.attribute().map_or("unknown", |it| it.row().name);
        f.debug_set().entries(self.0.attributes.iter().map(name)).finish()
    }
}
