//! TTLV items as a tree, with typed access to the fields of a structure.

pub(crate) mod codec;
mod tag;

use std::fmt;

use zeroize::Zeroizing;

use crate::error::{Failure, Result};
pub(crate) use tag::Tag;

/// Seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Date(pub(crate) i64);

/// The type of an item, by its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Structure = 1,
    Integer = 2,
    LongInteger = 3,
    BigInteger = 4,
    Enumeration = 5,
    Boolean = 6,
    Text = 7,
    Bytes = 8,
    Date = 9,
    Interval = 10,
    Microseconds = 11,
}

/// Strings can be keys or passwords, so they are wiped and never printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Structure(Structure),
    Integer(i32),
    LongInteger(i64),
    BigInteger(Zeroizing<Vec<u8>>),
    Enumeration(u32),
    Boolean(bool),
    Text(Zeroizing<String>),
    Bytes(Zeroizing<Vec<u8>>),
    Date(Date),
    Interval(u32),
    /// The Date Time Extended of KMIP 2.
    Microseconds(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) tag: Tag,
    pub(crate) value: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Structure(pub(crate) Vec<Item>);

/// A Rust type that stands for one TTLV type.
pub(crate) trait FromValue<'a>: Sized {
    fn from_value(value: &'a Value) -> Option<Self>;
}

impl Value {
    pub(crate) const fn kind(&self) -> Type {
        match self {
            Self::Structure(_) => Type::Structure,
            Self::Integer(_) => Type::Integer,
            Self::LongInteger(_) => Type::LongInteger,
            Self::BigInteger(_) => Type::BigInteger,
            Self::Enumeration(_) => Type::Enumeration,
            Self::Boolean(_) => Type::Boolean,
            Self::Text(_) => Type::Text,
            Self::Bytes(_) => Type::Bytes,
            Self::Date(_) => Type::Date,
            Self::Interval(_) => Type::Interval,
            Self::Microseconds(_) => Type::Microseconds,
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Structure(fields) => fields.0.fmt(f),
            other => other.kind().fmt(f),
        }
    }
}

impl Item {
    pub(crate) fn new(tag: Tag, value: impl Into<Value>) -> Self {
        Self { tag, value: value.into() }
    }

    pub(crate) fn read<'a, T: FromValue<'a>>(&'a self) -> Result<T> {
        T::from_value(&self.value).ok_or_else(|| {
            Failure::invalid_field(format!(
                "{} has the wrong type or an unsupported value",
                self.tag
            ))
        })
    }
}

impl Structure {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn with(mut self, tag: Tag, value: impl Into<Value>) -> Self {
        self.0.push(Item::new(tag, value));
        self
    }

    /// Appends one field for each value. An `Option` makes a field optional.
    pub(crate) fn with_each(
        mut self,
        tag: Tag,
        values: impl IntoIterator<Item = impl Into<Value>>,
    ) -> Self {
        self.0.extend(values.into_iter().map(|value| Item::new(tag, value)));
        self
    }

    pub(crate) fn has(&self, tag: Tag) -> bool {
        self.0.iter().any(|item| item.tag == tag)
    }

    /// Refuses any other field, because it might narrow or protect the request.
    pub(crate) fn only(&self, known: &[Tag]) -> Result<&Self> {
        match self.0.iter().find(|item| !known.contains(&item.tag)) {
            Some(item) => Err(Failure::unsupported(&format!("the field {} here", item.tag))),
            None => Ok(self),
        }
    }

    /// Reads a field that may repeat.
    pub(crate) fn all<'a, T: FromValue<'a>>(&'a self, tag: Tag) -> Result<Vec<T>> {
        self.0.iter().filter(|item| item.tag == tag).map(Item::read).collect()
    }

    pub(crate) fn optional<'a, T: FromValue<'a>>(&'a self, tag: Tag) -> Result<Option<T>> {
        let mut found = self.0.iter().filter(|item| item.tag == tag);
        match (found.next(), found.next()) {
            (first, None) => first.map(Item::read).transpose(),
            _ => Err(Failure::invalid_message(format!("{tag} appears more than once"))),
        }
    }

    pub(crate) fn required<'a, T: FromValue<'a>>(&'a self, tag: Tag) -> Result<T> {
        self.optional(tag)?.ok_or_else(|| Failure::invalid_message(format!("{tag} is missing")))
    }
}

macro_rules! scalars {
    ($($variant:ident($type:ty),)*) => {$(
        impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::$variant(value)
            }
        }

        impl FromValue<'_> for $type {
            fn from_value(value: &Value) -> Option<Self> {
                if let Value::$variant(value) = value { Some(*value) } else { None }
            }
        }
    )*};
}

scalars! {
    Integer(i32),
    LongInteger(i64),
    Enumeration(u32),
    Boolean(bool),
    Date(Date),
}

impl From<Structure> for Value {
    fn from(fields: Structure) -> Self {
        Self::Structure(fields)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned().into())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(bytes.to_vec().into())
    }
}

impl<'a> FromValue<'a> for &'a Value {
    fn from_value(value: &'a Value) -> Option<Self> {
        Some(value)
    }
}

impl<'a> FromValue<'a> for &'a Structure {
    fn from_value(value: &'a Value) -> Option<Self> {
        if let Value::Structure(fields) = value { Some(fields) } else { None }
    }
}

impl<'a> FromValue<'a> for &'a str {
    fn from_value(value: &'a Value) -> Option<Self> {
        if let Value::Text(text) = value { Some(text) } else { None }
    }
}

impl<'a> FromValue<'a> for &'a [u8] {
    fn from_value(value: &'a Value) -> Option<Self> {
        if let Value::Bytes(bytes) = value { Some(bytes) } else { None }
    }
}
