//! The provider's logins to the clusters, and the keys that it uses there.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod secrets_key;
pub(crate) mod service;
pub(crate) mod tenant;
pub(crate) mod trail_key;
