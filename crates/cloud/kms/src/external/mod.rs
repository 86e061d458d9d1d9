//! Calls to the XKS proxies of external key stores.
//!
//! A store names an *endpoint*, which is a URL that the operator must have listed in `cloud.toml`.
//! An endpoint has one or more IP addresses, and the server at each address is a *proxy*.
//!
//! ```text
//! stores        cached records and credentials; one call to a store's proxy
//! endpoints     the operator's list, and each account's share of an endpoint
//! connections   HTTPS to fixed addresses, bounded in number, time and size
//! proxy_order   which address is tried first, and which ones fail
//! config        an entry of the list
//! errors        what KMS's callers see of a failure
//! ```

mod config;
mod connections;
mod endpoints;
pub(crate) mod errors;
mod proxy_order;
mod stores;
mod summary;

pub use config::EndpointConfig;
pub(crate) use config::host;
pub use endpoints::Endpoints;
pub(crate) use stores::{External, LoadedStore, PROBE};
pub use summary::ExternalKeys;
