//! Text that needs no allocation while it is short.

use std::fmt;
use std::ops::Deref;

use arrayvec::ArrayString;
use serde::{Serialize, Serializer};

/// Text of any length. Up to `N` bytes are stored in place, and more on the heap.
#[derive(Clone)]
pub struct SmallString<const N: usize>(Storage<N>);

#[derive(Clone)]
enum Storage<const N: usize> {
    Inline(ArrayString<N>),
    Heap(String),
}

impl<const N: usize> SmallString<N> {
    /// The whole text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Storage::Inline(text) => text,
            Storage::Heap(text) => text,
        }
    }

    /// Appends `part`.
    pub fn push_str(&mut self, part: &str) {
        match &mut self.0 {
            Storage::Inline(text) => {
                if text.try_push_str(part).is_err() {
                    self.0 = Storage::Heap([text.as_str(), part].concat());
                }
            }
            Storage::Heap(text) => text.push_str(part),
        }
    }

    /// `bytes` in lower-case hexadecimal digits.
    #[must_use]
    pub fn hex(bytes: &[u8]) -> Self {
        let (mut text, mut digits) = (Self::default(), [0; 64]);
        for chunk in bytes.chunks(digits.len() / 2) {
            let digits = &mut digits[..2 * chunk.len()];
            hex::encode_to_slice(chunk, digits).unwrap_or_default();
            text.push_str(str::from_utf8(digits).unwrap_or_default());
        }
        text
    }
}

impl<const N: usize> Default for SmallString<N> {
    fn default() -> Self {
        Self(Storage::Inline(ArrayString::new()))
    }
}

impl<const N: usize> Deref for SmallString<N> {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl<const N: usize> From<&str> for SmallString<N> {
    fn from(text: &str) -> Self {
        Self::from_iter([text])
    }
}

impl<'a, const N: usize> Extend<&'a str> for SmallString<N> {
    fn extend<I: IntoIterator<Item = &'a str>>(&mut self, parts: I) {
        parts.into_iter().for_each(|part| self.push_str(part));
    }
}

impl<'a, const N: usize> FromIterator<&'a str> for SmallString<N> {
    fn from_iter<I: IntoIterator<Item = &'a str>>(parts: I) -> Self {
        let mut text = Self::default();
        text.extend(parts);
        text
    }
}

impl<const N: usize> fmt::Display for SmallString<N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self)
    }
}

impl<const N: usize> Serialize for SmallString<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::SmallString;

    proptest! {
        #[test]
        fn no_text_is_lost_at_the_capacity(parts in vec("[aé…]{0,5}", 0..6)) {
            let text: SmallString<8> = parts.iter().map(String::as_str).collect();
            assert_eq!(text.as_str(), parts.concat());
        }

        #[test]
        fn bytes_of_any_length_become_hexadecimal(bytes in vec(any::<u8>(), 0..100)) {
            assert_eq!(SmallString::<64>::hex(&bytes).as_str(), hex::encode(&bytes));
        }
    }
}
