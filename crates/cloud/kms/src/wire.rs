//! Types for the request and response members that only KMS uses.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
pub(crate) use casemate_aws_wire::{Data, Number, Text, enumeration, input};
use casemate_aws_wire::{Hidden, Member, Node, Path, Result, SmallText, Tags, validate};
use serde::{Serialize, Serializer};
use zeroize::Zeroizing;

use crate::errors::unsupported;
use crate::limits::CONTEXT_BYTES_MAX;

pub(crate) type KeyId = SmallText<1, 2048>;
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
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        String::read(node, path).map(Self::from)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::length(path, self.0.chars().count(), 7..=32)
    }
}

/// A part of an XKS proxy's credential. It is redacted in events and wiped when dropped.
#[derive(Serialize)]
pub(crate) struct Sensitive(#[serde(serialize_with = "redact")] pub(crate) Zeroizing<String>);

impl Member for Sensitive {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        String::read(node, path).map(|text| Self(text.into()))
    }
}

fn redact<T, S: Serializer>(secret: &T, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    Hidden(secret).serialize(serializer)
}

/// A request member for a feature that is not implemented. A request that has it is refused.
#[derive(Serialize)]
pub(crate) struct Unsupported(Hidden<()>);

impl Member for Unsupported {
    fn read(_node: Node<'_>, _path: &Path<'_>) -> Result<Self> {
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
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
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

/// The value of a response member. Unlike `serde_json::Value`, this type borrows its data, so it
/// leaves no unwiped copy of a plaintext.
pub(crate) enum Field<'a> {
    Str(&'a str),
    Bytes(&'a [u8]),
    /// The concatenation of two parts.
    Joined(&'a [u8], &'a [u8]),
    True,
    Absent,
}

impl Serialize for Field<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            Self::Str(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => serializer.collect_str(&WipedBase64(bytes)),
            Self::Joined(first, second) => serializer.collect_str(&JoinedBase64(first, second)),
            Self::True => serializer.serialize_bool(true),
            Self::Absent => serializer.serialize_none(),
        }
    }
}

/// Formats bytes as Base64. Unlike `Base64Display`, it wipes its buffer on the stack.
struct WipedBase64<'a>(&'a [u8]);

impl fmt::Display for WipedBase64<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; 256];
        let written = self.0.chunks(text.len() / 4 * 3).try_for_each(|chunk| {
            let length = BASE64_STANDARD.encode_slice(chunk, &mut text).or(Err(fmt::Error))?;
            formatter.write_str(str::from_utf8(&text[..length]).or(Err(fmt::Error))?)
        });
        casemate_crypto::wipe::bytes(&mut text);
        written
    }
}

struct JoinedBase64<'a>(&'a [u8], &'a [u8]);

impl fmt::Display for JoinedBase64<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Base64 encodes groups of three bytes, and one group can span both parts.
        let (before, end) = self.0.split_at(self.0.len() / 3 * 3);
        let (start, after) = self.1.split_at(self.1.len().min(3 - end.len()));
        let mut group = [0; 3];
        group.iter_mut().zip(end.iter().chain(start)).for_each(|(slot, byte)| *slot = *byte);
        let parts = [before, &group[..end.len() + start.len()], after];
        parts.into_iter().try_for_each(|it| WipedBase64(it).fmt(formatter))
    }
}

pub(crate) struct Fields<'a>(pub(crate) &'a [(&'a str, Field<'a>)]);

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let present = self.0.iter().filter(|(_, value)| !matches!(value, Field::Absent));
        serializer.collect_map(present.map(|(name, value)| (name, value)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Field;

    #[test]
    fn joined_parts_are_encoded_as_their_concatenation() {
        for length in 0..10 {
            let whole = &b"abcdefghi"[..length];
            for (first, second) in (0..=length).map(|cut| whole.split_at(cut)) {
                assert_eq!(json!(Field::Joined(first, second)), json!(Field::Bytes(whole)));
            }
        }
    }
}
