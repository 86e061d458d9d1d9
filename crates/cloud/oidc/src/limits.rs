//! Limits of web identity tokens. `docs/reference/limits.md` is generated from this file.

/// Bytes of a token.
pub const TOKEN_BYTES: usize = 20_000;
/// Characters of a token's subject.
pub const SUBJECT_LENGTH: usize = 255;
/// Seconds by which an issuer's clock may differ. A token is accepted this long after it expires.
pub const CLOCK_SKEW_SECONDS: u64 = 300;
/// Keys tried for a token, among those that match its algorithm and key id.
pub const KEYS_TRIED: usize = 8;
/// Bytes of an issuer's response.
pub const RESPONSE_BYTES: usize = 256 * 1024;
/// Seconds for one request to an issuer.
pub const FETCH_SECONDS: u64 = 5;
/// Seconds between a front end's attempts to load an issuer's keys, at least.
pub const RETRY_SECONDS: u64 = 5;
/// Seconds after which an issuer's keys are loaded again.
pub const FRESH_SECONDS: u64 = 300;
/// Seconds for which an issuer's keys stay in use if they cannot be loaded again.
pub const USABLE_SECONDS: u64 = 3600;
