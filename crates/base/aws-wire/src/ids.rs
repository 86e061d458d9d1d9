//! Random identifiers in AWS's formats.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use casemate_crypto::random;

use crate::{AccountId, SmallString};

/// A UUID in its usual form, with hyphens.
pub type Uuid = SmallString<36>;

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
pub fn account() -> AccountId {
    AccountId::new(&from_alphabet("", b"0123456789", 12))
}

/// A version 4 UUID.
#[must_use]
pub fn uuid() -> String {
    small_uuid().as_str().into()
}

/// Like [`uuid`], without allocating. Hashing a counter under a random seed is cheaper than calling
/// the DRBG on every request.
#[must_use]
pub fn small_uuid() -> Uuid {
    static SEED: LazyLock<[u8; 40]> = LazyLock::new(|| {
        let mut seed = [0; 40];
        random::fill(&mut seed);
        seed
    });
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let (mut input, mut bytes) = (*SEED, [0; 16]);
    input[32..].copy_from_slice(&COUNTER.fetch_add(1, Ordering::Relaxed).to_le_bytes());
    bytes.copy_from_slice(&digest(&SHA256, &input).as_ref()[..16]);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    format_uuid(&bytes)
}

/// Writes any 16 bytes as a UUID.
#[must_use]
pub fn format_uuid(bytes: &[u8; 16]) -> Uuid {
    let hex = SmallString::<32>::hex(bytes);
    let parts =
        [&hex[..8], "-", &hex[8..12], "-", &hex[12..16], "-", &hex[16..20], "-", &hex[20..]];
    Uuid::from_iter(parts)
}
