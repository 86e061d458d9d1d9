//! The JSON tree of a policy document. Unlike `serde_json::Value`, it refuses a repeated key,
//! because JSON parsers disagree on which of the values counts.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

pub(super) type Members = BTreeMap<String, Node>;

pub(super) enum Node {
    /// A string, number or Boolean.
    Text(String),
    List(Vec<Self>),
    Object(Members),
}

impl Node {
    pub(super) fn into_text(self, element: &str) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(format!("{element} must be a string")),
        }
    }

    pub(super) fn into_object(self, element: &str) -> Result<Members, String> {
        match self {
            Self::Object(members) => Ok(members),
            _ => Err(format!("{element} must be an object")),
        }
    }

    /// Returns the items of a list, which must not be empty. A single value counts as a list of one
    /// item.
    pub(super) fn into_list(self, element: &str) -> Result<Vec<Self>, String> {
        match self {
            Self::List(items) if items.is_empty() => Err(format!("{element} must not be empty")),
            Self::List(items) => Ok(items),
            single => Ok(vec![single]),
        }
    }

    pub(super) fn into_texts(self, element: &str) -> Result<Vec<String>, String> {
        self.into_list(element)?.into_iter().map(|item| item.into_text(element)).collect()
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

macro_rules! visit_as_text {
    ($($method:ident: $scalar:ty),*) => {$(
        fn $method<E: de::Error>(self, value: $scalar) -> Result<Node, E> {
            Ok(Node::Text(value.to_string()))
        }
    )*};
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, list or object")
    }

    visit_as_text!(visit_str: &str, visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64);

    fn visit_unit<E: de::Error>(self) -> Result<Node, E> {
        Err(de::Error::custom("null is not allowed"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Node, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(items)).map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut members = Members::new();
        while let Some((key, value)) = entries.next_entry::<String, Node>()? {
            if members.insert(key.clone(), value).is_some() {
                return Err(de::Error::custom(format!("the key {key} is repeated")));
            }
        }
        Ok(Node::Object(members))
    }
}
