//! Calls to the service clusters and to the clusters of custom key stores.
//!
//! All calls go through `Pool`, which keeps one logged-in client for each cluster. The pool gets
//! its clients from the control plane, through the `Clusters` trait.

pub(crate) mod cluster_state;
mod clusters;
mod detached_cell;
mod free_space;
pub(crate) mod identity;
pub(crate) mod keys;
mod login;
pub(crate) mod mechanisms;
mod pool;

pub use clusters::{Clusters, CustomerCluster};
pub(crate) use login::kmsuser;
pub(crate) use pool::Pool;
