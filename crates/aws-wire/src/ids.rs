//! Random identifiers in AWS's formats.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use casemate_crypto::{digest, random};

/// Several times as fast as `hex::encode`, which matters in every request.
pub(crate) fn to_hex(bytes: &[u8]) -> String {
    let mut digits = vec![0; bytes.len() * 2];
    hex::encode_to_slice(bytes, &mut digits).unwrap_or_default();
    String::from_utf8(digits).unwrap_or_default()
}

fn from_alphabet(prefix: &str, alphabet: &[u8], length: usize) -> String {
    let mut bytes = vec![0; length];
    random::fill(&mut bytes);
    let symbols = bytes.iter().map(|byte| alphabet[usize::from(*byte) % alphabet.len()]);
    prefix.chars().chain(symbols.map(char::from)).collect()
}

/// `prefix` and `length` lower-case Base32 characters, as in `cluster-igklspoyj5v`.
#[must_use]
pub fn base32(prefix: &str, length: usize) -> String {
    from_alphabet(prefix, b"abcdefghijklmnopqrstuvwxyz234567", length)
}

/// `prefix` and `length` hexadecimal digits, as in `vpc-0a1b2c3d4e5f60718`.
#[must_use]
pub fn hex(prefix: &str, length: usize) -> String {
    from_alphabet(prefix, b"0123456789abcdef", length)
}

/// A 12-digit account id.
#[must_use]
pub fn account() -> String {
    from_alphabet("", b"0123456789", 12)
}

/// A version 4 UUID. Hashing a counter under a random seed is cheaper than calling the DRBG on
/// every request.
#[must_use]
pub fn uuid() -> String {
    static SEED: LazyLock<String> = LazyLock::new(|| base32("", 40));
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let count = COUNTER.fetch_add(1, Ordering::Relaxed);
    let mut bytes = digest::sha256(&[SEED.as_bytes(), &count.to_le_bytes()]);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let text = to_hex(&bytes[..16]);
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}
