//! Connections to the HSMs of one cluster, with login, load balancing and retries.
//!
//! ```text
//! application threads ─▶ Client::call ─▶ core (routing, failover and retry decisions; no I/O)
//!                                     ├▶ Link (a TLS connection that threads share)
//!                                     └▶ maintenance (connections, logins and health checks, advanced by calls)
//! ```
//!
//! The client runs inside other programs, so it has no background thread; only a DNS lookup can outlive a call. An HSM
//! that fails, hangs, is busy or lags causes no error: the request goes to another HSM under the same id, until its
//! deadline.
#![forbid(unsafe_code)]

pub mod audit;
pub mod backup;
mod calls;
mod client;
mod config;
pub mod core;
mod destruction;
mod dial;
mod discovery;
mod endpoint;
mod error;
mod expired;
mod link;
mod login;
mod maintenance;
mod platform;
mod received;
mod resolver;
mod scopes;
mod session;
mod socket;
pub mod survey;
mod suspension;
mod sync;
mod task;
mod trust;
mod unconfirmed;
mod unload_guard;
mod waiter;

#[cfg(all(unix, feature = "tokio"))]
pub use calls::asynchronous::AsyncDriver;
pub use client::{Client, ClusterInfo, wiped};
pub use config::{
    ClientIdentity, CloudHsmClient, Config, ConfigError, ConfigFile, Profile, Trust,
    check_default_directory, cloudhsm,
};
pub use error::ClientError;
pub use expired::allow_expired_certificate;
pub use session::LoggedIn;
pub use socket::{AddressMap, SocketFactory};
pub use trust::{check as check_chain, cluster_key};
pub use unload_guard::stay_mapped;
