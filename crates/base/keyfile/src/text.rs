//! Bounded reads and text encodings.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use casemate_crypto::{Secret, Wiped};
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::error::{Cause, Error};

const BYTES_MAX: usize = 1 << 20;

pub(crate) fn read(path: &Path) -> Result<Secret, Error> {
    read_to_end(&File::open(path).map_err(|cause| Cause::Io(cause).at(path))?, path)
}

/// Reads an open file or a pipe that may hold a secret. `name` is what errors call it.
///
/// # Errors
/// If it is unreadable, or larger than 1 MiB.
pub fn read_to_end(file: &File, name: &Path) -> Result<Secret, Error> {
    let attempt = || {
        // Sized in advance, so that growing leaves no copy of a key behind. A pipe reports no size.
        let size = usize::try_from(file.metadata()?.len()).unwrap_or(BYTES_MAX);
        let mut bytes = Wiped::from(Vec::with_capacity(size.clamp(16 << 10, BYTES_MAX) + 1));
        file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > BYTES_MAX { Err(Cause::TooLarge) } else { Ok(Secret::from_slice(&bytes)) }
    };
    attempt().map_err(|cause| cause.at(name))
}

/// Converts text to UTF-8, or returns `None` if it is malformed. A byte-order mark overrides
/// `encoding`, and is removed.
fn decode(bytes: &[u8], encoding: &'static Encoding) -> Option<Secret> {
    let mut decoder = encoding.new_decoder();
    let bytes_max = decoder.max_utf8_buffer_length_without_replacement(bytes.len())?;
    let mut text = Wiped::from(vec![0; bytes_max]);

    let (result, _, length) = decoder.decode_to_utf8_without_replacement(bytes, &mut text, true);
    (result == DecoderResult::InputEmpty).then(|| Secret::from_slice(&text[..length]))
}

/// Converts text to UTF-8 as its byte-order mark says, and removes the mark.
///
/// Malformed text keeps its bytes. A passphrase in Latin-1 must remain the same key, and a PEM file
/// may have a comment in any encoding.
#[must_use]
pub fn decode_text(bytes: &[u8]) -> Secret {
    let unchanged = || Secret::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes));
    decode(bytes, UTF_8).unwrap_or_else(unchanged)
}

/// Like [`decode_text`], for a file with a device's PIN or a recovery key. Such a file may also be
/// UTF-16 without a mark, if its first character is ASCII.
///
/// This rule is a stored format, and nothing new should use it. A file that has opened a cluster
/// may lie in a safe for years, and stored digests identify secrets by this function's result.
#[must_use]
pub fn decode_stored_secret(bytes: &[u8]) -> Secret {
    let unmarked = match bytes {
        [1..0x80, 0, ..] => decode(bytes, UTF_16LE),
        [0, 1..0x80, ..] => decode(bytes, UTF_16BE),
        _ => None,
    };
    unmarked.unwrap_or_else(|| decode_text(bytes))
}

/// Converts text that holds no secret.
///
/// # Errors
/// If it is neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn decode_strictly(bytes: &[u8]) -> Result<String, Cause> {
    let text = decode(bytes, UTF_8).and_then(|it| String::from_utf8(it.expose().to_vec()).ok());

    // UTF-16 without a mark can be valid UTF-8, in which every second character is NUL.
    let cause = "the text is neither UTF-8, nor UTF-16 with a byte-order mark";
    text.filter(|it| !it.contains('\0')).ok_or_else(|| Cause::Format(cause.to_owned()))
}

/// Reads a text file that holds no secret.
///
/// # Errors
/// If it is unreadable, larger than 1 MiB, or neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn read_text(path: &Path) -> Result<String, Error> {
    decode_strictly(read(path)?.expose()).map_err(|cause| cause.at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stored format, stated without `encoding_rs`.
    fn expected(bytes: &[u8], is_mark_optional: bool) -> Vec<u8> {
        let utf16 = match bytes {
            [0xef, 0xbb, 0xbf, rest @ ..] => return rest.to_vec(),
            [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).ok(),
            [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).ok(),
            [1..0x80, 0, ..] if is_mark_optional => String::from_utf16le(bytes).ok(),
            [0, 1..0x80, ..] if is_mark_optional => String::from_utf16be(bytes).ok(),
            _ => None,
        };
        utf16.map_or_else(|| bytes.to_vec(), String::into_bytes)
    }

    #[test]
    fn every_file_gives_the_secret_that_it_has_always_given() {
        let starts: [&[u8]; 7] =
            [b"", b"\xef\xbb", b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"a\0", b"\0a"];
        // These form marks, surrogates, and valid and invalid UTF-8.
        let alphabet = [0, b'a', 0xbf, 0xd8, 0xdc, 0xfe, 0xff];

        let mut files = Vec::from(starts.map(<[u8]>::to_vec));
        for _length in 0..=4 {
            for file in &files {
                assert_eq!(decode_text(file).expose(), expected(file, false), "{file:x?}");
                assert_eq!(decode_stored_secret(file).expose(), expected(file, true), "{file:x?}");
            }
            let longer = |file: &Vec<u8>| alphabet.map(|byte| [file, &[byte][..]].concat());
            files = files.iter().flat_map(longer).collect();
        }
    }
}
