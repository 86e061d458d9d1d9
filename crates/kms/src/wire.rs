//! Request members that carry their constraints in their types, and response members.

use std::ops::Deref;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use casemate_aws_wire::{Blob, Error, Result, Tags, Timestamp, limits, validate};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::errors::unsupported;
use crate::limits::CONTEXT_BYTES_MAX;

/// A member of a request.
pub(crate) trait Member {
    fn check(&self, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Whether the event log omits it.
    fn is_hidden(&self) -> bool {
        false
    }
}

/// Declares request structures: PascalCase on the wire, camelCase in the event log.
macro_rules! input {
    ($(struct $name:ident { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(serde::Deserialize, serde::Serialize)]
        #[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
        pub(super) struct $name {
            $(#[serde(skip_serializing_if = "crate::wire::Member::is_hidden")] $field: $type),*
        }

        impl crate::wire::Member for $name {
            fn check(&self, _name: &str) -> casemate_aws_wire::Result<()> {
                $(crate::wire::check_field(&self.$field, stringify!($field))?;)*
                Ok(())
            }
        }
    )*};
}
pub(crate) use input;

/// Declares enumerations with their names on the wire.
macro_rules! enumeration {
    ($(enum $name:ident { $($variant:ident = $text:literal),* $(,)? })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
        pub(crate) enum $name {
            $(#[serde(rename = $text)] $variant),*
        }

        impl $name {
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text),* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(self.name())
            }
        }

        impl crate::wire::Member for $name {}
    )*};
}
pub(crate) use enumeration;

/// Checks a member, and names it in camelCase on failure, as AWS does.
pub(crate) fn check_field(member: &impl Member, field: &str) -> Result<()> {
    member.check(field).map_err(|error| {
        let mut words = field.split('_');
        let mut name = words.next().unwrap_or_default().to_owned();
        name.extend(words.map(|word| word[..1].to_uppercase() + &word[1..]));
        Error { message: error.message.replace(field, &name), ..error }
    })
}

impl Member for bool {}
impl Member for Timestamp {}

impl<T: Member> Member for Option<T> {
    fn check(&self, name: &str) -> Result<()> {
        self.as_ref().map_or(Ok(()), |value| value.check(name))
    }

    fn is_hidden(&self) -> bool {
        self.as_ref().is_none_or(T::is_hidden)
    }
}

impl<T: Member> Member for Vec<T> {
    fn check(&self, name: &str) -> Result<()> {
        validate::length(name, self.len(), 0..=limits::LIST_ITEMS)?;
        self.iter().try_for_each(|value| value.check(name))
    }
}

/// A string of `MIN` to `MAX` characters.
#[derive(Deserialize, Serialize)]
pub(crate) struct Text<const MIN: usize, const MAX: usize>(pub(crate) String);

pub(crate) type KeyId = Text<1, 2048>;
pub(crate) type Marker = Option<Text<1, 1024>>;
pub(crate) type Limit = Option<Number<1, 1000>>;

impl<const MIN: usize, const MAX: usize> Member for Text<MIN, MAX> {
    fn check(&self, name: &str) -> Result<()> {
        validate::length(name, self.0.chars().count(), MIN..=MAX)
    }
}

impl<const MIN: usize, const MAX: usize> Deref for Text<MIN, MAX> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Number<const MIN: i64, const MAX: i64>(pub(crate) i64);

impl<const MIN: i64, const MAX: i64> Member for Number<MIN, MAX> {
    fn check(&self, name: &str) -> Result<()> {
        validate::range(name, self.0, MIN..=MAX).map(drop)
    }
}

/// From 1 to `MAX` bytes, which are never logged.
#[derive(Deserialize, Serialize)]
pub(crate) struct Data<const MAX: usize>(#[serde(serialize_with = "redact")] Blob);

impl<const MAX: usize> Member for Data<MAX> {
    fn check(&self, name: &str) -> Result<()> {
        validate::length(name, self.len(), 1..=MAX)
    }

    fn is_hidden(&self) -> bool {
        true
    }
}

impl<const MAX: usize> Deref for Data<MAX> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// The password of `kmsuser`.
#[derive(Deserialize, Serialize)]
#[serde(from = "String")]
pub(crate) struct Password(#[serde(serialize_with = "redact")] pub(crate) Zeroizing<String>);

impl From<String> for Password {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Member for Password {
    fn check(&self, name: &str) -> Result<()> {
        validate::length(name, self.0.chars().count(), 7..=32)
    }
}

/// A member of a feature that is out of scope.
#[derive(Deserialize, Serialize)]
pub(crate) struct Unsupported(#[serde(serialize_with = "redact")] IgnoredAny);

impl Member for Unsupported {
    fn check(&self, name: &str) -> Result<()> {
        Err(unsupported(format!("The parameter '{name}' is not supported.")))
    }
}

fn redact<T, S: Serializer>(_: &T, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    serializer.serialize_str("HIDDEN_DUE_TO_SECURITY_REASONS")
}

/// An encryption context. Absent, null and empty are equivalent.
#[derive(Deserialize, Serialize)]
#[serde(from = "Option<Tags>")]
pub(crate) struct EncryptionContext(pub(crate) Tags);

impl From<Option<Tags>> for EncryptionContext {
    fn from(pairs: Option<Tags>) -> Self {
        Self(pairs.unwrap_or_default())
    }
}

impl Member for EncryptionContext {
    fn check(&self, name: &str) -> Result<()> {
        let bytes = self.0.iter().map(|(key, value)| key.len() + value.len()).sum();
        validate::length(name, bytes, 0..=CONTEXT_BYTES_MAX)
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
