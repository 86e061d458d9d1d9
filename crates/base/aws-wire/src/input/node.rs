//! A decoded request body, before it has a type.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{
    self, Deserialize, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess as _, Visitor,
};
use zeroize::Zeroizing;

use super::{Member, Path, spelled};
use crate::{Params, Result, validate};

/// The parts of a Query parameter's name, as in `Entries.member.1.Values.member.1`.
const NAME_PARTS: usize = 8;

/// A value of any protocol. It may be a plaintext, so it cannot be printed and is wiped.
#[derive(Default)]
pub enum Node<'a> {
    /// Missing or null.
    #[default]
    Absent,
    /// A Boolean.
    Bool(bool),
    /// A whole number.
    Integer(i64),
    /// Any other number.
    Float(f64),
    /// A string, or binary data in Base64.
    Text(Zeroizing<String>),
    /// The same, left in a JSON body because it has no escapes.
    Borrowed(&'a str),
    /// A CBOR byte string.
    Bytes(Zeroizing<Vec<u8>>),
    /// A Query parameter, which can be read as any scalar.
    Parameter(String),
    /// A list.
    List(Vec<Self>),
    /// A structure or map.
    Map(BTreeMap<Cow<'a, str>, Self>),
}

impl<'a> Node<'a> {
    /// Nests the parameters by their names. A list is a map that has `member`, with its indexes.
    pub(crate) fn from_params(params: &'a Params) -> Self {
        let mut root = Self::Map(BTreeMap::new());
        for (name, value) in params.iter() {
            let mut node = &mut root;
            for part in name.splitn(NAME_PARTS, '.') {
                node = node.child(part);
            }
            *node = Self::Parameter(value.into());
        }
        root
    }

    fn child(&mut self, name: &'a str) -> &mut Self {
        if !matches!(self, Self::Map(_)) {
            *self = Self::Map(BTreeMap::new());
        }
        match self {
            Self::Map(members) => members.entry(name.into()).or_default(),
            other => other,
        }
    }

    fn into_owned(self) -> Node<'static> {
        let entry =
            |(name, node): (Cow<'a, str>, Self)| (name.into_owned().into(), node.into_owned());
        match self {
            Self::Absent => Node::Absent,
            Self::Bool(value) => Node::Bool(value),
            Self::Integer(value) => Node::Integer(value),
            Self::Float(value) => Node::Float(value),
            Self::Text(text) => Node::Text(text),
            Self::Borrowed(text) => Node::Text(text.to_owned().into()),
            Self::Bytes(bytes) => Node::Bytes(bytes),
            Self::Parameter(text) => Node::Parameter(text),
            Self::List(items) => Node::List(items.into_iter().map(Self::into_owned).collect()),
            Self::Map(entries) => Node::Map(entries.into_iter().map(entry).collect()),
        }
    }

    pub(super) fn text(&self, path: &Path<'_>) -> Result<&str> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Borrowed(text) => Ok(text),
            Self::Parameter(text) => Ok(text),
            other => Err(path.mismatch(other, "a string")),
        }
    }

    /// Checks that this is a structure, whose members can then be taken.
    pub fn into_structure(self, path: &Path<'_>) -> Result<Self> {
        match self {
            Self::Map(_) => Ok(self),
            other => Err(path.mismatch(&other, "a structure")),
        }
    }

    /// Reads the member of this structure that the field `key_id` stands for: `KeyId`.
    pub fn take<T: Member>(&mut self, field: &str, path: &Path<'_>) -> Result<T> {
        let Self::Map(members) = self else { return Err(path.mismatch(self, "a structure")) };
        let found = members.iter_mut().find(|(name, _)| name.chars().eq(spelled(field, true)));
        let node = found.map(|(_, node)| std::mem::take(node)).unwrap_or_default();
        T::read(node, &Path::Field(path, field))
    }

    pub(super) fn into_list(self, path: &Path<'_>) -> Result<Vec<Self>> {
        match self {
            Self::List(items) => Ok(items),
            Self::Parameter(text) if text.is_empty() => Ok(Vec::new()),
            Self::Map(mut members) => {
                let Some(Self::Map(items)) = members.remove("member") else {
                    return Err(path.mismatch(&Self::Map(members), "a list"));
                };
                let indexed =
                    |(index, item): (Cow<'a, str>, _)| Some((index.parse::<u32>().ok()?, item));
                let items: BTreeMap<_, _> = items.into_iter().filter_map(indexed).collect();
                Ok(items.into_values().collect())
            }
            other => Err(path.mismatch(&other, "a list")),
        }
    }

    /// Reads a value of an enumeration.
    pub fn into_one_of<T: Copy>(
        self,
        path: &Path<'_>,
        values: &[T],
        name: impl Fn(T) -> &'static str,
    ) -> Result<T> {
        let text = self.text(path)?;
        values.iter().copied().find(|value| name(*value) == text).ok_or_else(|| {
            let names = values.iter().map(|value| name(*value)).collect::<Vec<_>>().join(", ");
            let (value, set) =
                (format!(" '{text:.300}'"), format!("satisfy enum value set: [{names}]"));
            validate::violation(path, value, set)
        })
    }
}

impl<'de> Deserialize<'de> for Node<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

/// For a decoder that lends nothing, as CBOR's.
pub(crate) struct OwnedNode(pub(crate) Node<'static>);

impl<'de> Deserialize<'de> for OwnedNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        Node::deserialize(deserializer).map(|node| Self(node.into_owned()))
    }
}

/// A key of a map. A plain `Cow` never borrows.
struct Name<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        match deserializer.deserialize_string(NodeVisitor)? {
            Node::Borrowed(name) => Ok(Self(name.into())),
            Node::Text(mut name) => Ok(Self(std::mem::take(&mut *name).into())),
            _ => Err(de::Error::custom("a name must be a string")),
        }
    }
}

struct NodeVisitor;

macro_rules! visit {
    ($($method:ident($($value:ident: $type:ty)?) => $node:expr;)*) => {$(
        fn $method<E: de::Error>(self, $($value: $type)?) -> std::result::Result<Self::Value, E> {
            Ok($node)
        }
    )*};
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    visit! {
        visit_unit() => Node::Absent;
        visit_none() => Node::Absent;
        visit_bool(value: bool) => Node::Bool(value);
        visit_i64(value: i64) => Node::Integer(value);
        visit_u64(value: u64) => Node::Integer(value.try_into().unwrap_or(i64::MAX));
        visit_f64(value: f64) => Node::Float(value);
        visit_str(value: &str) => Node::Text(value.to_owned().into());
        visit_borrowed_str(value: &'de str) => Node::Borrowed(value);
        visit_string(value: String) => Node::Text(value.into());
        visit_bytes(value: &[u8]) => Node::Bytes(value.to_vec().into());
        visit_byte_buf(value: Vec<u8>) => Node::Bytes(value.into());
    }

    fn visit_seq<A: SeqAccess<'de>>(
        self,
        mut items: A,
    ) -> std::result::Result<Self::Value, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<std::result::Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(
        self,
        mut entries: A,
    ) -> std::result::Result<Self::Value, A::Error> {
        let mut members = BTreeMap::new();
        while let Some((Name(name), node)) = entries.next_entry()? {
            members.insert(name, node);
        }
        Ok(Node::Map(members))
    }

    /// A CBOR tag, such as that of a timestamp, arrives as a pair with its value.
    fn visit_enum<A: EnumAccess<'de>>(
        self,
        tagged: A,
    ) -> std::result::Result<Self::Value, A::Error> {
        match tagged.variant::<String>()?.1.tuple_variant(2, self)? {
            Node::List(mut pair) => Ok(pair.pop().unwrap_or_default()),
            other => Ok(other),
        }
    }
}
