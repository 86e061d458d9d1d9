//! Windows strings.

use zeroize::Zeroizing;

/// UTF-16 with a terminating NUL.
pub(crate) fn wide(text: &str) -> Vec<u16> {
    text.encode_utf16().chain([0]).collect()
}

pub(crate) fn to_bytes(text: &str) -> Vec<u8> {
    wide(text).into_iter().flat_map(u16::to_le_bytes).collect()
}

/// Decodes UTF-16LE up to the first NUL, if there is one.
pub(crate) fn from_bytes(bytes: &[u8]) -> Option<String> {
    let (units, []) = bytes.as_chunks() else { return None };
    let units = units.iter().copied().map(u16::from_le_bytes).take_while(|&unit| unit != 0);
    // Never reallocated, because that would leave copies of a password behind.
    let mut text = String::with_capacity(bytes.len().saturating_mul(2));
    for character in char::decode_utf16(units) {
        text.push(character.ok()?);
    }
    Some(text)
}

/// Decodes a Credential Manager secret: Windows' own tools store UTF-16, others UTF-8.
pub(crate) fn password(bytes: &[u8]) -> Option<Zeroizing<String>> {
    let utf8 = str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control));
    utf8.map(str::to_owned).or_else(|| from_bytes(bytes)).map(Zeroizing::new)
}
