//! The types of members.

use std::collections::BTreeMap;
use std::ops::{Deref, RangeInclusive};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Serialize, Serializer};

use super::{Member, Node, Path};
use crate::{Blob, Result, SmallString, Timestamp, UnixMillis, UnixSeconds, limits, validate};

impl Member for String {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        match node {
            Node::Text(mut text) => Ok(std::mem::take(&mut *text)),
            Node::Borrowed(text) => Ok(text.into()),
            Node::Parameter(text) => Ok(text),
            other => Err(path.mismatch(&other, "a string")),
        }
    }
}

impl Member for bool {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        match node {
            Node::Bool(value) => Ok(value),
            Node::Parameter(text) => parsed(&text, path, "be true or false"),
            other => Err(path.mismatch(&other, "a Boolean")),
        }
    }
}

impl Member for i64 {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        match node {
            Node::Integer(value) => Ok(value),
            Node::Parameter(text) => parsed(&text, path, "be an integer"),
            other => Err(path.mismatch(&other, "an integer")),
        }
    }
}

fn parsed<T: std::str::FromStr>(text: &str, path: &Path<'_>, constraint: &str) -> Result<T> {
    let invalid = || validate::violation(path, format_args!(" '{text:.64}'"), constraint);
    text.parse().ok().ok_or_else(invalid)
}

impl Member for Timestamp {
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        match node {
            Node::Integer(seconds) => Ok(Self(UnixSeconds(seconds).to_millis())),
            Node::Float(seconds) => Ok(Self(UnixMillis((seconds * 1000.0).round() as i64))),
            other => Err(path.mismatch(&other, "a time in seconds")),
        }
    }
}

impl<T: Member> Member for Option<T> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        if matches!(node, Node::Absent) { Ok(None) } else { T::read(node, path).map(Some) }
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        self.as_ref().map_or(Ok(()), |value| value.check(path))
    }

    fn is_hidden(&self) -> bool {
        self.as_ref().is_none_or(T::is_hidden)
    }
}

impl<T: Member> Member for Vec<T> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let items = (1..).zip(node.into_list(path)?);
        items.map(|(position, item)| T::read(item, &Path::Item(path, position))).collect()
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::length(path, self.len(), 0..=limits::LIST_ITEMS)?;
        (1..).zip(self).try_for_each(|(position, item)| item.check(&Path::Item(path, position)))
    }
}

impl<T: Member> Member for BTreeMap<String, T> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let Node::Map(entries) = node else { return Err(path.mismatch(&node, "a map")) };
        // `collect` would first copy the entries into a vector, to sort them.
        let mut map = Self::new();
        for (key, value) in entries {
            map.insert(key.into_owned(), T::read(value, &Path::Field(path, "value"))?);
        }
        Ok(map)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        self.values().try_for_each(|value| value.check(&Path::Field(path, "value")))
    }
}

/// A string of `MIN` to `MAX` characters.
#[derive(Serialize)]
pub struct Text<const MIN: usize, const MAX: usize>(pub String);

impl<const MIN: usize, const MAX: usize> Member for Text<MIN, MAX> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        String::read(node, path).map(Self)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        check_length(self, path, MIN..=MAX)
    }
}

fn check_length(text: &str, path: &Path<'_>, allowed: RangeInclusive<usize>) -> Result<()> {
    validate::length_of(path, format_args!(" '{text:.300}'"), text.chars().count(), allowed)
}

impl<const MIN: usize, const MAX: usize> Deref for Text<MIN, MAX> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// Like [`Text`], without allocating for a value as short as an ARN.
#[derive(Serialize)]
pub struct SmallText<const MIN: usize, const MAX: usize>(SmallString<96>);

impl<const MIN: usize, const MAX: usize> Member for SmallText<MIN, MAX> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        node.text(path).map(|text| Self(text.into()))
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        check_length(self, path, MIN..=MAX)
    }
}

impl<const MIN: usize, const MAX: usize> Deref for SmallText<MIN, MAX> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// An integer from `MIN` to `MAX`.
#[derive(Clone, Copy, Serialize)]
pub struct Number<const MIN: i64, const MAX: i64>(pub i64);

impl<const MIN: i64, const MAX: i64> Member for Number<MIN, MAX> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        i64::read(node, path).map(Self)
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::range(path, self.0, MIN..=MAX).map(drop)
    }
}

/// A member that events omit. Its owner checks it.
pub struct Hidden<T>(pub T);

impl<T: Member> Member for Hidden<T> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        T::read(node, path).map(Self)
    }

    fn is_hidden(&self) -> bool {
        true
    }
}

impl<T> Serialize for Hidden<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str("HIDDEN_DUE_TO_SECURITY_REASONS")
    }
}

/// From 1 to `MAX` bytes, which events omit.
#[derive(Serialize)]
pub struct Data<const MAX: usize>(Hidden<Blob>);

impl<const MAX: usize> Data<MAX> {
    /// The caller becomes responsible for wiping the bytes.
    #[must_use]
    pub fn into_vec(self) -> Vec<u8> {
        self.0.0.into_vec()
    }
}

impl<const MAX: usize> Member for Data<MAX> {
    fn read(mut node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let bytes = match &mut node {
            Node::Bytes(bytes) => Some(std::mem::take(&mut **bytes)),
            Node::Text(text) => BASE64_STANDARD.decode(text.as_bytes()).ok(),
            Node::Borrowed(text) => BASE64_STANDARD.decode(text.as_bytes()).ok(),
            _ => None,
        };
        let bytes = bytes.ok_or_else(|| path.mismatch(&node, "binary data in Base64"))?;
        Ok(Self(Hidden(bytes.into())))
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::length(path, self.len(), 1..=MAX)
    }

    fn is_hidden(&self) -> bool {
        true
    }
}

impl<const MAX: usize> Deref for Data<MAX> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0.0
    }
}
