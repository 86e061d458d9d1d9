//! The members of requests and responses that only KMS has.

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
pub(crate) use casemate_aws_wire::{Data, Number, Text, enumeration, input};
use casemate_aws_wire::{Hidden, Member, Node, Path, Result, Tags, validate};
use serde::{Serialize, Serializer};
use zeroize::Zeroizing;

use crate::errors::unsupported;
use crate::limits::CONTEXT_BYTES_MAX;

pub(crate) type KeyId = Text<1, 2048>;
pub(crate) type Marker = Option<Text<1, 1024>>;
pub(crate) type Limit = Option<Number<1, 1000>>;

/// The password of `kmsuser`.
#[derive(Serialize)]
pub(crate) struct Password(#[serde(serialize_with = "redact")] pub(crate) Zeroizing<String>);

impl From<String> for Password {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Member for Password {
    fn read(node: Node, path: &Path<'_>) -> Result<Self> {
        String::read(node, path).map(Self::from)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::length(path, self.0.chars().count(), 7..=32)
    }
}

/// A part of an XKS proxy's credential.
#[derive(Serialize)]
pub(crate) struct Sensitive(#[serde(serialize_with = "redact")] pub(crate) Zeroizing<String>);

impl Member for Sensitive {
    fn read(node: Node, path: &Path<'_>) -> Result<Self> {
        String::read(node, path).map(|text| Self(text.into()))
    }
}

fn redact<T, S: Serializer>(secret: &T, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    Hidden(secret).serialize(serializer)
}

/// A member of a feature that is out of scope.
#[derive(Serialize)]
pub(crate) struct Unsupported(Hidden<()>);

impl Member for Unsupported {
    fn read(_node: Node, _path: &Path<'_>) -> Result<Self> {
        Ok(Self(Hidden(())))
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        Err(unsupported(format!("The parameter '{path}' is not supported.")))
    }
}

/// An encryption context. Absent, null and empty are equivalent.
#[derive(Serialize)]
pub(crate) struct EncryptionContext(pub(crate) Tags);

impl Member for EncryptionContext {
    fn read(node: Node, path: &Path<'_>) -> Result<Self> {
        Ok(Self(Option::read(node, path)?.unwrap_or_default()))
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        let bytes = self.0.iter().map(|(key, value)| key.len() + value.len()).sum();
        validate::length(path, bytes, 0..=CONTEXT_BYTES_MAX)
    }

    fn is_hidden(&self) -> bool {
        self.0.is_empty()
    }
}

/// A response member. Unlike `serde_json::Value`, it leaves no unwiped copy of a plaintext.
pub(crate) enum Field<'a> {
    Str(&'a str),
    Bytes(&'a [u8]),
    True,
    Absent,
}

impl Serialize for Field<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            Self::Str(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => {
                serializer.collect_str(&Base64Display::new(bytes, &BASE64_STANDARD))
            }
            Self::True => serializer.serialize_bool(true),
            Self::Absent => serializer.serialize_none(),
        }
    }
}

pub(crate) struct Fields<'a>(pub(crate) &'a [(&'a str, Field<'a>)]);

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let present = self.0.iter().filter(|(_, value)| !matches!(value, Field::Absent));
        serializer.collect_map(present.map(|(name, value)| (name, value)))
    }
}
