//! Estimates how much memory a cached record takes, for the caches' limits.
//!
//! The estimate is an upper bound. It comes from a serde serializer that writes nothing, and adds
//! up the likely allocations of the strings and collections that it visits.

use serde::{Serialize, ser};

/// The memory of one slot in a hash table that has just grown, and so is mostly empty.
const SLOT_BYTES: usize = 80;
/// The base cost of a sequence: one node of a `BTreeSet` of strings, which is more than the
/// smallest `Vec` of strings takes.
const LIST_BYTES: usize = 288;
const ELEMENT_BYTES: usize = 56;
/// The base cost of a map: one node of a `BTreeMap` of strings.
const MAP_BYTES: usize = 560;
const PAIR_BYTES: usize = 128;
/// The cost of one field of a struct that is inside a collection. It allows for a collection that
/// has twice the capacity that it needs.
const MEMBER_BYTES: usize = 48;

/// The memory that the allocator takes for a block of this size.
#[must_use]
pub const fn allocation(bytes: usize) -> usize {
    match bytes {
        0 => 0,
        1..=24 => 32,
        25..131_072 => (bytes + 8).next_multiple_of(16),
        _ => (bytes + 16).next_multiple_of(4096),
    }
}

/// An upper bound on the heap memory of `value`, provided that it serializes all that it owns.
pub fn heap_bytes(value: &impl Serialize) -> usize {
    let mut meter = Meter::default();
    // A record that cannot be serialized is never stored.
    value.serialize(&mut meter).unwrap_or_default();
    meter.bytes
}

/// An upper bound on the memory of a cache entry of type `V` that holds `record`.
pub fn footprint<V>(record: &impl Serialize) -> usize {
    SLOT_BYTES + allocation(size_of::<(V, [usize; 2])>()) + heap_bytes(record)
}

/// The serializer that adds up the estimate.
#[derive(Default)]
struct Meter {
    bytes: usize,
    /// The number of collections around the current value.
    depth: usize,
}

type Outcome<T = ()> = Result<T, std::fmt::Error>;

impl Meter {
    fn add(&mut self, bytes: usize) -> Outcome {
        self.bytes += bytes;
        Ok(())
    }

    fn enter(&mut self, length: Option<usize>, bytes: usize) -> Outcome<&mut Self> {
        self.bytes += if length == Some(0) { 0 } else { bytes };
        self.depth += 1;
        Ok(self)
    }

    fn leave(&mut self) -> Outcome {
        self.depth -= 1;
        Ok(())
    }

    fn member(&mut self, value: &(impl Serialize + ?Sized)) -> Outcome {
        self.bytes += self.depth.min(1) * MEMBER_BYTES;
        value.serialize(self)
    }
}

/// Defines the serializer's methods for values that take no heap memory.
macro_rules! inline {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Outcome { Ok(()) })*
    };
}

/// Defines the serializer's methods that begin a struct or a tuple.
macro_rules! compound {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Outcome<Self> { Ok(self) })*
    };
}

/// Defines the serializer's methods for values that only wrap another value.
macro_rules! wrapper {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* value: &T) -> Outcome {
            value.serialize(self)
        })*
    };
}

impl ser::Serializer for &mut Meter {
    type Ok = ();
    type Error = std::fmt::Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    inline! {
        serialize_bool(bool) serialize_char(char) serialize_f32(f32) serialize_f64(f64)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_none() serialize_unit() serialize_unit_struct(&'static str)
        serialize_unit_variant(&'static str, u32, &'static str)
    }
    compound! {
        serialize_tuple(usize) serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct(&'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }
    wrapper! {
        serialize_some() serialize_newtype_struct(&'static str)
        serialize_newtype_variant(&'static str, u32, &'static str)
    }

    fn serialize_str(self, text: &str) -> Outcome {
        self.add(allocation(text.len()))
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Outcome {
        self.add(allocation(bytes.len()))
    }

    fn serialize_seq(self, length: Option<usize>) -> Outcome<Self> {
        self.enter(length, LIST_BYTES + length.unwrap_or(1).saturating_sub(1) * ELEMENT_BYTES)
    }

    fn serialize_map(self, length: Option<usize>) -> Outcome<Self> {
        const PAIRS_IN_NODE: usize = 11;
        let pairs = length.filter(|it| *it > PAIRS_IN_NODE).unwrap_or(0);
        self.enter(length, MAP_BYTES + pairs * PAIR_BYTES)
    }
}

impl ser::SerializeSeq for &mut Meter {
    type Ok = ();
    type Error = std::fmt::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome {
        value.serialize(&mut **self)
    }

    fn end(self) -> Outcome {
        self.leave()
    }
}

impl ser::SerializeMap for &mut Meter {
    type Ok = ();
    type Error = std::fmt::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Outcome {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome {
        value.serialize(&mut **self)
    }

    fn end(self) -> Outcome {
        self.leave()
    }
}

macro_rules! members {
    ($($trait:ident $method:ident($($name:ty)?))*) => {
        $(impl ser::$trait for &mut Meter {
            type Ok = ();
            type Error = std::fmt::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Outcome {
                self.member(value)
            }

            fn end(self) -> Outcome {
                Ok(())
            }
        })*
    };
}

members! {
    SerializeTuple serialize_element()
    SerializeTupleStruct serialize_field()
    SerializeTupleVariant serialize_field()
    SerializeStruct serialize_field(&'static str)
    SerializeStructVariant serialize_field(&'static str)
}
