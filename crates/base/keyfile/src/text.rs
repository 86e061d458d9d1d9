//! Bounded reads and text encodings.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use casemate_crypto::{Secret, Wiped};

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

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Secret> {
    let (units, []) = bytes.as_chunks() else { return None };
    let mut text = Wiped::from(Vec::with_capacity(units.len() * 3));
    for character in char::decode_utf16(units.iter().copied().map(unit)) {
        text.extend_from_slice(character.ok()?.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(Secret::from_slice(&text))
}

/// Converts text that starts with a byte-order mark to plain UTF-8. Anything else is kept as it is.
pub(crate) fn decode_marked(bytes: &[u8]) -> Secret {
    let decoded = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Some(Secret::from_slice(rest)),
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        _ => None,
    };
    decoded.unwrap_or_else(|| Secret::from_slice(bytes))
}

/// Converts UTF-16 to UTF-8 and removes a byte-order mark. No byte is ever replaced.
#[must_use]
pub fn decode_text(bytes: &[u8]) -> Secret {
    let unmarked = match bytes {
        [1..0x80, 0, ..] => from_utf16(bytes, u16::from_le_bytes),
        [0, 1..0x80, ..] => from_utf16(bytes, u16::from_be_bytes),
        _ => None,
    };
    unmarked.unwrap_or_else(|| decode_marked(bytes))
}

/// Reads a text file that holds no secret.
///
/// # Errors
/// If it is unreadable, larger than 1 MiB, or neither UTF-8 nor UTF-16.
pub fn read_text(path: &Path) -> Result<String, Error> {
    let text = String::from_utf8(decode_text(read(path)?.expose()).expose().to_vec());
    text.map_err(|_error| Cause::Format("the text is neither UTF-8 nor UTF-16".to_owned()).at(path))
}
