//! Account ids and region names, as types that cannot be mistaken for each other or for other text.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::convert::Infallible;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::str::FromStr;

use arrayvec::ArrayString;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The most that fits in the size of a `String`. Account ids and AWS's region names are shorter.
const INLINE_BYTES: usize = 16;

/// Every request names a region, so the usual names need no allocation.
#[derive(Clone)]
enum Storage {
    Constant(&'static str),
    Inline(ArrayString<INLINE_BYTES>),
    Heap(Box<str>),
}

impl Storage {
    fn new(text: &str) -> Self {
        ArrayString::from(text).map_or_else(|_| Self::Heap(text.into()), Self::Inline)
    }

    #[inline]
    fn as_str(&self) -> &str {
        match self {
            Self::Constant(text) => text,
            Self::Inline(text) => text,
            Self::Heap(text) => text,
        }
    }
}

/// Declares a type that compares, hashes, prints and serializes as its text does.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name(Storage);

        impl $name {
            /// Accepts any text, because stored records and requests can hold any.
            #[must_use]
            pub fn new(text: &str) -> Self {
                Self(Storage::new(text))
            }

            /// Like [`Self::new`], for a constant.
            #[must_use]
            pub const fn from_static(text: &'static str) -> Self {
                Self(Storage::Constant(text))
            }

            /// The text.
            #[must_use]
            #[inline]
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::from_static("")
            }
        }

        impl FromStr for $name {
            type Err = Infallible;

            fn from_str(text: &str) -> Result<Self, Infallible> {
                Ok(Self::new(text))
            }
        }

        impl Deref for $name {
            type Target = str;

            #[inline]
            fn deref(&self) -> &str {
                self.as_str()
            }
        }

        impl Borrow<str> for $name {
            #[inline]
            fn borrow(&self) -> &str {
                self.as_str()
            }
        }

        impl From<&$name> for String {
            fn from(name: &$name) -> Self {
                name.as_str().into()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.as_str().into()
            }
        }

        impl PartialEq for $name {
            #[inline]
            fn eq(&self, other: &Self) -> bool {
                self.as_str() == other.as_str()
            }
        }

        impl Eq for $name {}

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                self.as_str().cmp(other.as_str())
            }
        }

        impl Hash for $name {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                self.as_str().hash(hasher);
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self.as_str(), formatter)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), formatter)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer).map(|text| Self::new(&text))
            }
        }

        compares_with_text!($name: str, &str, String, &$name);
    };
}

/// Lets a name be compared with a reference to one, and with text such as a part of an ARN.
macro_rules! compares_with_text {
    ($name:ident: $($text:ty),*) => {$(
        impl PartialEq<$text> for $name {
            #[inline]
            fn eq(&self, text: &$text) -> bool {
                self.as_str() == &text[..]
            }
        }

        impl PartialEq<$name> for $text {
            #[inline]
            fn eq(&self, name: &$name) -> bool {
                name == self
            }
        }
    )*};
}

name! {
    /// The id of an account. A tenant's has twelve digits.
    AccountId
}

name! {
    /// The name of a region, such as `us-east-1`.
    Region
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    use proptest::prelude::proptest;

    use super::{AccountId, Region};

    #[test]
    fn a_name_has_the_size_of_a_string() {
        assert_eq!(size_of::<AccountId>(), size_of::<String>());
        assert_eq!(size_of::<Option<Region>>(), size_of::<Option<String>>());
    }

    proptest! {
        #[test]
        fn a_name_is_stored_as_its_text(text in ".{0,24}") {
            let json = serde_json::to_string(&text).unwrap();
            assert_eq!(serde_json::to_string(&AccountId::new(&text)).unwrap(), json);
            assert_eq!(serde_json::to_string(&Region::new(&text)).unwrap(), json);
            assert_eq!(serde_json::from_str::<AccountId>(&json).unwrap(), text);
            assert_eq!(serde_json::from_str::<Region>(&json).unwrap(), text);
        }

        #[test]
        fn a_name_orders_hashes_and_prints_as_its_text(text in ".{0,24}", other in ".{0,24}") {
            let name = AccountId::new(&text);
            assert_eq!(name.cmp(&AccountId::new(&other)), text.cmp(&other));

            let hasher = RandomState::new();
            assert_eq!(hasher.hash_one(&name), hasher.hash_one(&text));
            assert_eq!(format!("{name:20} {name:?}"), format!("{text:20} {text:?}"));
        }
    }
}
