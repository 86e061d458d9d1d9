//! Options whose values are hexadecimal.

use super::key_filter::hex_bytes;
use crate::error::{Result, usage};

/// Parses `--nonce`.
pub(crate) fn nonce(text: &str) -> Result<Vec<u8>> {
    let bytes = hex_bytes(text);
    let bytes = bytes.filter(|it| it.len() <= casemate_sdk::limits::ATTESTATION_NONCE_BYTES_MAX);
    bytes.ok_or_else(|| usage("--nonce must be up to 64 bytes in hexadecimal"))
}

/// Parses a SHA-256 digest, also as OpenSSL and Windows print it.
pub(crate) fn sha256(text: &str) -> Result<[u8; 32], &'static str> {
    let digits: String = text.chars().filter(|it| !it.is_whitespace() && *it != ':').collect();
    let bytes = hex_bytes(&digits).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or("expected 64 hexadecimal digits")
}
