//! Limits of the gateway's listeners. `docs/reference/limits.md` is generated from this file.

/// Seconds for a TLS handshake.
pub(crate) const HANDSHAKE_SECONDS: u64 = 10;
/// Seconds for the rest of a KMIP message or XKS body to arrive, and for a KMIP response to be sent.
pub(crate) const TRANSFER_SECONDS: u64 = 10;
/// Seconds that a request waits for its crypto user's login.
pub(crate) const LOGIN_SECONDS: u64 = 2;
/// Seconds after which the client certificate of an open connection is verified again.
pub(crate) const REVERIFY_SECONDS: u64 = 60;
/// Connections to the monitoring listener.
pub(crate) const MONITORING_CONNECTIONS: u16 = 64;
/// Access log lines per second about unauthenticated clients. The metrics count all of them.
pub(crate) const REJECTIONS_LOGGED_PER_SECOND: u32 = 10;
