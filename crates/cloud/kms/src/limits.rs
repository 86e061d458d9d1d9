//! The fixed limits of KMS. `docs/reference/limits.md` is generated from this file.

/// Bytes of the keys and values of an encryption context.
pub(crate) const CONTEXT_BYTES_MAX: usize = 8192;
/// Bytes of a key policy.
pub(crate) const POLICY_BYTES_MAX: usize = 32_768;
/// Replicas of a multi-Region key. Each change to a key rewrites them all.
pub(crate) const REPLICAS_MAX: usize = 50;
/// Valid import tokens per key. A new one replaces the oldest.
pub(crate) const TOKENS_MAX: usize = 10;
/// Seconds for which KMS waits for a new RSA key, which can take a busy HSM long. AWS's SDKs
/// commonly wait for 60.
pub(crate) const RSA_GENERATION_SECONDS: u64 = 50;
/// Calls of one account to one XKS endpoint at a time, each with at most one connection per
/// address. Further ones wait.
pub(crate) const XKS_CONNECTIONS_MAX: usize = 128;
/// Seconds after which an unused connection to an XKS endpoint is closed.
pub(crate) const XKS_IDLE_SECONDS: u64 = 30;
/// Seconds after which one call tries an XKS proxy that has failed before the endpoint's others.
pub(crate) const XKS_RETRY_SECONDS: u64 = 10;
/// Seconds for which an XKS proxy's failure is reported if no further call tries that proxy.
pub(crate) const XKS_REPORT_SECONDS: u64 = 600;
/// Bytes of the headers of an XKS proxy's response, and of its body.
pub(crate) const XKS_RESPONSE_BYTES_MAX: usize = 32 * 1024;
/// KMS keys, and aliases, that a front end caches at their first use, if they did not fit in
/// `limits.preload_mib`. `limits.on_use_mib` also bounds this cache.
pub(crate) const KEYS_CACHED: usize = 32_768;
/// Custom key stores of each type that a front end caches at their first use, if they did not fit
/// in `limits.preload_mib`. `limits.on_use_mib` also bounds this cache.
pub(crate) const STORES_CACHED: usize = 10_000;
