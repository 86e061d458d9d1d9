//! Request handlers, one module per feature. A handler reads the state, then answers or proposes a command.
//!
//! [`crate::dispatch`] checks a request's login and role before its handler runs. A handler never
//! changes the replicated state. It sees a state that may be stale, so `apply` validates each
//! proposed command again.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod custody;
pub(crate) mod deferred_revocations;
pub(crate) mod feature_level;
pub(crate) mod key_attestation;
pub(crate) mod key_use;
pub(crate) mod lifecycle;
pub(crate) mod login;
pub(crate) mod masking;
pub(crate) mod members;
pub(crate) mod mtls;
pub(crate) mod notes;
pub(crate) mod objects;
pub(crate) mod operations;
pub(crate) mod plaintext_keys;
pub(crate) mod quorum;
pub(crate) mod replica;
pub(crate) mod restriction;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod tls_identity;
pub(crate) mod usage;
pub(crate) mod users;
