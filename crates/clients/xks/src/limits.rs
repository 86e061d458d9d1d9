//! Limits of the XKS proxy. `docs/reference/limits.md` is generated from this file.

/// Bytes of a request's body. A larger one gets `UnsupportedOperationException`.
pub const BODY_BYTES: usize = 64 * 1024;
/// Bytes of plaintext or ciphertext. AWS requires 4,300.
pub const DATA_BYTES: usize = 16 * 1024;
/// Bytes of additional authenticated data. AWS requires 8,192.
pub const AAD_BYTES: usize = 16 * 1024;
/// Characters of an external key id.
pub const KEY_ID_CHARACTERS: usize = 128;
/// Credentials per key store.
pub const CREDENTIALS: usize = 2;
/// Seconds by which a signature's time may differ from the gateway's.
pub const CLOCK_SKEW_SECONDS: i64 = 5 * 60;
/// Seconds that a call waits for the cluster before it gets `DependencyTimeoutException`.
pub const CALL_SECONDS: u64 = 2;
/// Seconds for which a label's key is remembered. Deleting or restricting a key takes effect at once.
pub const KEY_CACHE_SECONDS: u64 = 5;
/// Remembered keys per key store.
pub const KEY_CACHE_ENTRIES: usize = 10_000;
/// Concurrent key searches and health checks per key store. Further ones wait.
pub const SEARCHES: usize = 16;
