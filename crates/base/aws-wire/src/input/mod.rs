//! Typed requests, whose members carry their constraints in their types. One declaration reads
//! JSON, CBOR and Query, and reports a fault as AWS does.

mod members;
mod node;
#[cfg(test)]
mod tests;

use std::fmt;

pub use self::members::{Data, Hidden, Number, SmallText, Text};
pub use self::node::Node;
pub(crate) use self::node::OwnedNode;
use crate::{Error, Result};

/// A request, or a member of one.
pub trait Member: Sized {
    /// Fails if the member has another type, or is required and absent.
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self>;

    /// Checks lengths and ranges. A request that fails only here can still be recorded.
    fn check(&self, _path: &Path<'_>) -> Result<()> {
        Ok(())
    }

    /// Whether events omit it.
    fn is_hidden(&self) -> bool {
        false
    }
}

/// Where a member is in a request. It is shown as in `tags.1.member.tagKey`.
#[derive(Clone, Copy)]
pub enum Path<'a> {
    /// The request itself.
    Root,
    /// A member of a structure, by the name of its field.
    Field(&'a Self, &'a str),
    /// An item of a list, counted from one.
    Item(&'a Self, usize),
}

/// `key_id` is `KeyId`, or else `keyId`.
fn spelled(field: &str, capitalized: bool) -> impl Iterator<Item = char> {
    let mut upper = capitalized;
    field.strip_prefix("r#").unwrap_or(field).chars().filter_map(move |symbol| {
        let letter = if upper { symbol.to_ascii_uppercase() } else { symbol };
        upper = symbol == '_';
        (!upper).then_some(letter)
    })
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |field| spelled(field, false).collect::<String>();
        match self {
            Self::Root => formatter.write_str("request"),
            Self::Field(Self::Root, field) => formatter.write_str(&name(field)),
            Self::Field(parent, field) => write!(formatter, "{parent}.{}", name(field)),
            Self::Item(parent, position) => write!(formatter, "{parent}.{position}.member"),
        }
    }
}

impl Path<'_> {
    /// The error for a member that is `node` but must be `expected`. It does not quote the value,
    /// which may be a plaintext.
    #[must_use]
    pub fn mismatch(&self, node: &Node<'_>, expected: &str) -> Error {
        match node {
            Node::Absent => crate::validate::violation(self, " null", "not be null"),
            _ => Error::serialization(format!("The value at '{self}' must be {expected}.")),
        }
    }
}

/// Implements [`Member`] for a structure with these fields, which are PascalCase on the wire.
#[macro_export]
macro_rules! members {
    ($name:ident { $($field:ident),* $(,)? }) => {
        impl $crate::Member for $name {
            fn read(node: $crate::Node<'_>, path: &$crate::Path<'_>) -> $crate::Result<Self> {
                let mut structure = node.into_structure(path)?;
                Ok(Self { $($field: structure.take(stringify!($field), path)?),* })
            }

            fn check(&self, path: &$crate::Path<'_>) -> $crate::Result<()> {
                $($crate::Member::check(&self.$field, &$crate::Path::Field(path, stringify!($field)))?;)*
                Ok(())
            }
        }
    };
}

/// Declares request structures: PascalCase on the wire, camelCase in events.
#[macro_export]
macro_rules! input {
    ($(struct $name:ident { $($visible:vis $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(serde::Serialize)]
        #[serde(rename_all = "camelCase")]
        pub(super) struct $name {
            $(#[serde(skip_serializing_if = "casemate_aws_wire::Member::is_hidden")] $visible $field: $type),*
        }

        $crate::members!($name { $($field),* });
    )*};
}

/// Declares enumerations with their names on the wire.
#[macro_export]
macro_rules! enumeration {
    ($(enum $name:ident { $($variant:ident = $text:literal),* $(,)? })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
        pub(crate) enum $name {
            $(#[serde(rename = $text)] $variant),*
        }

        impl $name {
            pub(crate) const ALL: &'static [Self] = &[$(Self::$variant),*];

            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text),* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(self.name())
            }
        }

        impl $crate::Member for $name {
            fn read(node: $crate::Node<'_>, path: &$crate::Path<'_>) -> $crate::Result<Self> {
                node.into_one_of(path, Self::ALL, Self::name)
            }
        }
    )*};
}
