//! Finds the names under which the members of a record type are stored. Tests compare them with the
//! released names, to catch a change that would make stored records unreadable.
//!
//! Serde has no reflection, but a derived `Deserialize` passes its field names to the deserializer.
//! The deserializers here steer a type to one of its structs, and then abort with the names as
//! their error.

use std::collections::BTreeSet;
use std::iter::{once, repeat_n};

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use crate::Record;

type Names = &'static [&'static str];

/// The "error" that aborts a deserialization. It carries the names of the struct's members or of
/// the enum's variants that the deserialization has reached.
#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum Found {
    Struct(Names),
    Enum(Names),
    Other,
}

impl de::Error for Found {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self::Other
    }
}

/// A deserializer that steers a type to one of its nested structs or enums. Each index selects a
/// member or a variant, while options and collections are entered without an index.
#[derive(Clone, Copy)]
struct Path<'a>(&'a [usize]);

impl IntoDeserializer<'_, Found> for Path<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Path<'_> {
    type Error = Found;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_u64(0)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_str("")
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Found> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_seq(SeqDeserializer::new(repeat_n(self, len)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_map(MapDeserializer::new(once((Path(&[]), self))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        members: Names,
        visitor: V,
    ) -> Result<V::Value, Found> {
        let (index, rest) = self.0.split_first().ok_or(Found::Struct(members))?;
        visitor.visit_map(MapDeserializer::new(once((members[*index], Path(rest)))))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Found> {
        let (index, rest) = self.0.split_first().ok_or(Found::Enum(variants))?;
        visitor.visit_enum(Variant(variants[*index], Path(rest)))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf unit
        unit_struct tuple_struct identifier ignored_any
    }
}

struct Variant<'a>(&'static str, Path<'a>);

impl<'de, 'a> de::EnumAccess<'de> for Variant<'a> {
    type Error = Found;
    type Variant = Path<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Path<'a>), Found> {
        Ok((seed.deserialize(IntoDeserializer::<Found>::into_deserializer(self.0))?, self.1))
    }
}

impl<'de> de::VariantAccess<'de> for Path<'_> {
    type Error = Found;

    fn unit_variant(self) -> Result<(), Found> {
        Err(Found::Other)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Found> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Found> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Found> {
        self.deserialize_struct("", names, visitor)
    }
}

/// A deserializer that finds only the outermost members. An empty [`Path`] would do the same, but
/// would make the compiler generate code for every nested type.
struct TopLevel;

impl<'de> Deserializer<'de> for TopLevel {
    type Error = Found;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Found> {
        Err(Found::Other)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        members: Names,
        _: V,
    ) -> Result<V::Value, Found> {
        Err(Found::Struct(members))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

pub(crate) fn top_level<R: Record>() -> Names {
    match R::deserialize(TopLevel) {
        Err(Found::Struct(members)) => members,
        _ => &[],
    }
}

/// For tests: lists the members of record types, with one line for each struct that they contain.
#[derive(Default)]
#[must_use]
pub struct Members(BTreeSet<String>);

impl Members {
    /// Adds a record type.
    pub fn and<R: Record>(mut self) -> Self {
        self.add(R::TABLE, &[], |path| R::deserialize(Path(path)).err());
        self
    }

    fn add(&mut self, place: &str, path: &[usize], follow: fn(&[usize]) -> Option<Found>) {
        let names = match follow(path) {
            Some(Found::Struct(members)) => {
                self.0.insert(format!("{place}: {}", members.join(" ")));
                members
            }
            Some(Found::Enum(variants)) => variants,
            _ => return,
        };

        for (index, name) in names.iter().enumerate() {
            self.add(&format!("{place}.{name}"), &[path, &[index]].concat(), follow);
        }
    }

    /// Checks the members against `released`, which lists every member that a release stores.
    ///
    /// # Panics
    ///
    /// If the lines differ from those of `released`.
    #[track_caller]
    pub fn assert_released(&self, released: &str) {
        let released = BTreeSet::from_iter(released.lines().map(String::from));
        let [new, old] = [&self.0 - &released, &released - &self.0].map(Vec::from_iter);
        assert!(
            new.is_empty() && old.is_empty(),
            "keep the field of a retired member, and list a new one once it meets the rules of \
             docs/internals/formats.md\nnow:\n{}\nlisted:\n{}",
            new.join("\n"),
            old.join("\n"),
        );
    }
}
