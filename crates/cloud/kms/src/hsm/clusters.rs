//! What KMS needs from the control plane.

use std::time::Duration;

use casemate_aws_wire::{AccountId, Region, Result, UnixMillis};
use casemate_sdk::Client;

/// Finds clusters. The methods that can fail may block.
pub trait Clusters: Send + Sync {
    /// Whether the installation serves `region`.
    fn serves(&self, region: &Region) -> bool;

    /// The names of the service clusters.
    fn service_clusters(&self) -> Result<Vec<String>>;

    /// Logs in to a service cluster.
    fn service_client(&self, name: &str) -> Result<Client>;

    /// Changes when a rotation of the credentials has outdated the clients that exist.
    fn login_epoch(&self) -> usize;

    /// A cluster of this account in this region.
    fn describe(
        &self,
        account: &AccountId,
        region: &Region,
        id: &str,
    ) -> Result<Option<CustomerCluster>>;

    /// A client of a customer's cluster, not logged in. A store's clients share one network path.
    fn attach(&self, store_id: &str, cluster_id: &str) -> Result<Client>;

    /// Reads a customer's cluster, so that [`Self::attach`] finds it while the database is down.
    fn remember(&self, cluster_id: &str) -> casemate_database::Result<()>;

    /// The stores that have such a path on this front end.
    fn attached(&self) -> Vec<String>;

    /// Removes a store's path as soon as its clients are dropped.
    fn detach(&self, store_id: &str);

    /// The time by which to delete. `None` while nothing may be deleted.
    fn deletion_time(&self) -> Result<Option<UnixMillis>>;

    /// By how much this process's clock is known to be slow.
    fn clock_lag(&self) -> Result<Duration>;

    /// Whether material may be destroyed only after its deletion has reached the backup store.
    fn requires_shipping(&self) -> bool;
}

/// A customer's cluster, as a custom key store sees it.
pub struct CustomerCluster {
    /// Whether it has been activated.
    pub active: bool,
    /// The number of zones with an active HSM.
    pub active_zones: usize,
    /// The customer's CA certificate, in PEM.
    pub trust_anchor: String,
    /// Equal for a cluster and the clones made from its backups.
    pub lineage: String,
}
