//! What KMS needs from the control plane.

use std::time::Duration;

use casemate_aws_wire::{AccountId, Region, Result, UnixMillis};
use casemate_sdk::Client;

/// KMS's interface to the control plane, which runs the HSM clusters. The methods that can fail may
/// block.
pub trait Clusters: Send + Sync {
    /// Whether the installation serves `region`.
    fn serves(&self, region: &Region) -> bool;

    /// The names of the service clusters.
    fn service_clusters(&self) -> Result<Vec<String>>;

    /// Logs in to a service cluster.
    fn service_client(&self, name: &str) -> Result<Client>;

    /// A counter that changes when the credentials are rotated. Clients from an earlier epoch must
    /// be replaced.
    fn login_epoch(&self) -> usize;

    /// Describes the cluster `id`, or returns `None` unless it belongs to this account and region.
    fn describe(
        &self,
        account: &AccountId,
        region: &Region,
        id: &str,
    ) -> Result<Option<CustomerCluster>>;

    /// Returns a client for a customer's cluster, which is not logged in yet. All clients of one
    /// store share a network path to the cluster.
    fn attach(&self, store_id: &str, cluster_id: &str) -> Result<Client>;

    /// Caches the record of a customer's cluster, so that [`Self::attach`] works while the database
    /// is down.
    fn remember(&self, cluster_id: &str) -> casemate_database::Result<()>;

    /// The ids of the stores for which [`Self::attach`] has set up a network path on this front
    /// end.
    fn attached(&self) -> Vec<String>;

    /// Removes a store's network path as soon as the store's clients are dropped.
    fn detach(&self, store_id: &str);

    /// The time against which deletions are due, or `None` while nothing may be deleted.
    fn deletion_time(&self) -> Result<Option<UnixMillis>>;

    /// By how much this process's clock is known to be slow.
    fn clock_lag(&self) -> Result<Duration>;

    /// Whether material may be destroyed only after its deletion has reached the backup store.
    fn requires_shipping(&self) -> bool;
}

/// A customer's cluster, as a custom key store sees it.
pub struct CustomerCluster {
    /// Whether the cluster has been activated.
    pub active: bool,
    /// The number of zones with an active HSM.
    pub active_zones: usize,
    /// The customer's CA certificate, in PEM.
    pub trust_anchor: String,
    /// An identifier that a cluster shares with all clones made from its backups.
    pub lineage: String,
}
