//! The fixed limits of KMS. `docs/reference/limits.md` is generated from this file.

/// Bytes of the keys and values of an encryption context.
pub(crate) const CONTEXT_BYTES_MAX: usize = 8192;
/// Bytes of a key policy.
pub(crate) const POLICY_BYTES_MAX: usize = 32_768;
/// Replicas of a multi-Region key. Each change to a key rewrites them all.
pub(crate) const REPLICAS_MAX: usize = 50;
/// Valid import tokens per key. A new one replaces the oldest.
pub(crate) const TOKENS_MAX: usize = 10;
