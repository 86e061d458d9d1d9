//! How the provider's own services connect to the clusters.
//!
//! `service` logs in to the service clusters, and `tenant` connects KMS to a customer's cluster.
//! `secrets_key` and `trail_key` use keys that the first service cluster holds.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod secrets_key;
pub(crate) mod service;
pub(crate) mod service_admin;
pub(crate) mod tenant;
pub(crate) mod trail_key;
