//! Implements KMS's `Clusters` trait with the control plane. Through it, KMS reaches the service
//! clusters and the customers' clusters that back custom key stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Error, Region, Result, UnixMillis};
use casemate_control_plane::driver::Fabric;
use casemate_control_plane::model::{Cluster, ClusterState, HsmState};
use casemate_control_plane::network::Subnet;
use casemate_control_plane::{AgreedClock, ApiSettings, Deletions, ServiceAccess, TenantAccess};
use casemate_database::{Database, LastKnown};
use casemate_kms::{Clusters, CustomerCluster};
use casemate_sdk::{Client, Config};
use tokio::runtime::Handle;

use crate::Backend;
use crate::store_interface::StoreInterface;

/// Gives KMS access to the service clusters and to the clusters of custom key stores.
pub struct KmsClusters {
    service_access: Arc<ServiceAccess>,
    tenant_access: Arc<TenantAccess>,
    clock: Arc<AgreedClock>,
    deletions: Arc<Deletions>,
    settings: ApiSettings,
    database: Database,
    /// The last record that was read of each cluster, for use while the database is down.
    known: LastKnown<Option<Cluster>>,
    runtime: Handle,
    fabric: Option<Arc<Fabric>>,
    /// The network interface of each custom key store, by the store's id. An interface is deleted
    /// after it has been removed from this map and the clients that use it have been dropped.
    interfaces: Mutex<BTreeMap<String, Arc<StoreInterface>>>,
}

impl KmsClusters {
    /// Opens no connection. Each cluster is contacted when KMS first needs it.
    pub fn new(backend: &Backend) -> Self {
        Self {
            service_access: Arc::clone(&backend.installation.service_access),
            tenant_access: Arc::clone(&backend.installation.tenant_access),
            clock: Arc::clone(&backend.installation.clock),
            deletions: Arc::clone(&backend.installation.deletions),
            settings: backend.config.api_settings(),
            database: backend.database.clone(),
            known: LastKnown::new(&backend.database),
            runtime: backend.runtime.handle().clone(),
            fabric: backend.fabric.clone(),
            interfaces: Mutex::default(),
        }
    }

    /// Deletes the key stores' network interfaces now. A command must call this, because dropping
    /// an interface leaves the deletion to a runtime that is about to shut down.
    pub fn close(&self) {
        let interfaces = std::mem::take(&mut *self.interfaces());
        interfaces.values().for_each(|interface| drop(interface.take_endpoint()));
    }

    fn interfaces(&self) -> MutexGuard<'_, BTreeMap<String, Arc<StoreInterface>>> {
        self.interfaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the key store's network interface. If there is none for this cluster yet, it is
    /// created in the first of the cluster's subnets where that succeeds.
    fn interface(
        &self,
        fabric: &Arc<Fabric>,
        store_id: &str,
        cluster: &Cluster,
    ) -> Result<Arc<StoreInterface>> {
        let existing = self.interfaces().get(store_id).cloned();
        if let Some(interface) = existing.filter(|it| it.cluster_id == cluster.id) {
            return Ok(interface);
        }

        let description = format!("KMS managed ENI for {store_id}");
        let mut failure = std::io::Error::other("the cluster has no subnet");
        for id in cluster.subnets.values() {
            let Some(subnet) = self.runtime.block_on(self.database.get::<Subnet>(id))? else {
                continue;
            };
            let groups = vec![cluster.security_group.clone()];
            let wrap = |it| StoreInterface::new(cluster.id.clone(), it, self.runtime.clone());
            match fabric.attach_endpoint(&subnet, groups, &description).and_then(wrap) {
                Ok(interface) => {
                    let interface = Arc::new(interface);
                    self.interfaces().insert(store_id.into(), Arc::clone(&interface));
                    return Ok(interface);
                }
                Err(error) => failure = error,
            }
        }
        Err(Error::internal(failure))
    }

    fn last_known(&self, id: &str) -> casemate_database::Result<Option<Cluster>> {
        self.runtime.block_on(self.known.read(id, self.cluster(id)))
    }

    async fn cluster(&self, id: &str) -> casemate_database::Result<Option<Cluster>> {
        let cluster = self.database.get::<Cluster>(id).await?;
        Ok(cluster.filter(|cluster| cluster.state != ClusterState::Deleted))
    }
}

impl Clusters for KmsClusters {
    fn serves(&self, region: &Region) -> bool {
        self.settings.serves(region)
    }

    fn service_clusters(&self) -> Result<Vec<String>> {
        self.service_access.known_clusters().map_err(Error::internal)
    }

    fn service_client(&self, name: &str) -> Result<Client> {
        self.service_access.kms_client(name).map_err(Error::internal)
    }

    fn login_epoch(&self) -> usize {
        self.service_access.login_epoch()
    }

    fn describe(
        &self,
        account: &AccountId,
        region: &Region,
        id: &str,
    ) -> Result<Option<CustomerCluster>> {
        use ClusterState::{Active, Degraded, UpdateInProgress};
        let cluster = self.runtime.block_on(self.cluster(id))?;
        let cluster = cluster.filter(|it| it.account == account && it.region == region);

        Ok(cluster.map(|cluster| {
            let hsms = cluster.hsms.iter().filter(|hsm| hsm.state == HsmState::Active);
            CustomerCluster {
                active: matches!(cluster.state, Active | Degraded | UpdateInProgress),
                active_zones: hsms.map(|hsm| &hsm.zone).collect::<BTreeSet<_>>().len(),
                lineage: cluster.trust().map(|trust| trust.cluster.to_string()).unwrap_or_default(),
                trust_anchor: cluster.trust_anchor.unwrap_or_default(),
            }
        }))
    }

    fn attach(&self, store_id: &str, cluster_id: &str) -> Result<Client> {
        let no_hsm = || Error::unavailable("the cluster has no HSM");
        let cluster = self.last_known(cluster_id)?.ok_or_else(no_hsm)?;
        let config =
            cluster.client_config().filter(|it| !it.addresses.is_empty()).ok_or_else(no_hsm)?;

        let identity = self.tenant_access.kms_identity(store_id).map_err(Error::internal)?;
        let client = Client::new(Config { identity: Some(Arc::new(identity)), ..config });
        let Some(fabric) = &self.fabric else {
            return Ok(self.tenant_access.through_provider_network(&cluster, client));
        };

        // The HSMs have addresses in the customer's VPC, which must never be dialed from the
        // provider's network. So the sockets are created in the interface's namespace.
        let interface = self.interface(fabric, store_id, &cluster)?;
        Ok(client.with_sockets(Arc::new(move |_| interface.socket())))
    }

    fn remember(&self, cluster_id: &str) -> casemate_database::Result<()> {
        self.last_known(cluster_id).map(drop)
    }

    fn attached(&self) -> Vec<String> {
        self.interfaces().keys().cloned().collect()
    }

    fn detach(&self, store_id: &str) {
        self.interfaces().remove(store_id);
    }

    fn deletion_time(&self) -> Result<Option<UnixMillis>> {
        self.deletions.time().map_err(Error::internal)
    }

    fn clock_lag(&self) -> Result<Duration> {
        self.clock.lag().map_err(Error::internal)
    }

    fn requires_shipping(&self) -> bool {
        self.deletions.requires_shipping()
    }
}
