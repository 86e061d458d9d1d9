//! Reads which clusters and daemons the installation has, and asks their HSMs for their state.
//!
//! A customer's cluster has two records: a `Cluster`, which the API shows, and a `Deployment`,
//! which lists its daemons. A service cluster has a `Deployment` and, once it is set up, a
//! `ServiceCluster`. A `View` is the state of a cluster as one of its HSMs reports it.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod adoption;
pub(crate) mod census;
mod feature_level;
pub(crate) mod hand_over;
pub(crate) mod health;
mod relocation;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_database::{Migration, Record, Schema};
use casemate_sdk::Refusal;
use casemate_sdk::provider::{Connection, Health, ProviderError};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::{Observation, View};
use crate::deployment::plan::ClusterKind;
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::mirror::Mirror;
use crate::model::{Cluster, Custody};

pub(crate) const SCHEMA: Schema = Schema {
    component: "maintenance",
    migrations: &[Migration::Tables(&["deployments", "service_clusters"])],
};
pub(crate) const FIRST_SERVICE_CLUSTER: &str = "service-1";
/// An HSM notices within this time that it has lost its majority.
pub(crate) const MAJORITY_DELAY: Duration = Duration::from_secs(3);

/// The record of a service cluster that is set up: its users and keys exist and are backed up.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ServiceCluster {
    pub(crate) name: String,
    /// The cluster id in the cluster's certificate.
    pub(crate) cluster_id: String,
}

impl Record for ServiceCluster {
    const TABLE: &'static str = "service_clusters";

    fn id(&self) -> String {
        self.name.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

/// A service cluster or a customer's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostedCluster {
    /// A service cluster's name, or the API id of a customer's cluster.
    pub id: String,
    /// Who owns the cluster, and who can decrypt its backups.
    pub kind: ClusterKind,
}

/// Where an HSM or a witness runs, with all the names by which it is known.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Placement {
    /// A service cluster's name, or the API id of a customer's cluster.
    pub cluster: String,
    /// The `HsmId` of a customer's HSM. A replacement daemon keeps this id.
    pub hsm: Option<String>,
    /// The daemon's member id within its cluster, once the daemon has reported it.
    pub member: Option<String>,
    /// The daemon's name.
    pub daemon: String,
    /// The daemon's availability zone.
    pub zone: String,
    /// The address at which the front ends reach the daemon. On a pool, this is the host's address.
    pub address: Ipv4Addr,
}

/// Whether `id` has the form of a service cluster's name.
pub(crate) fn is_service_cluster(id: &str) -> bool {
    id.strip_prefix("service-").is_some_and(|number| number.parse::<u8>().is_ok())
}

pub(crate) fn not_set_up(name: &str) -> HostingError {
    invalid(format!("the service cluster {name} is not set up: see the log"))
}

/// The service clusters and the customers' clusters.
pub struct Clusters {
    context: Arc<Context>,
    /// The customers' clusters, as the API shows them.
    pub(crate) cluster_table: Mirror<Cluster>,
    pub(crate) deployment_table: Mirror<Deployment>,
    /// The connections that [`Self::survey`] keeps open, by service cluster.
    surveys: Mutex<BTreeMap<String, Monitor>>,
    /// The HSMs of each service cluster, as [`Self::health`] last read them from the database.
    service_hsms: Mutex<BTreeMap<String, Vec<Instance>>>,
}

impl Clusters {
    pub(crate) fn new(context: &Arc<Context>) -> Self {
        Self {
            context: Arc::clone(context),
            cluster_table: Mirror::new(&context.database),
            deployment_table: Mirror::new(&context.database),
            surveys: Mutex::default(),
            service_hsms: Mutex::default(),
        }
    }

    /// Names the service clusters that are ready for use.
    pub fn service_clusters(&self) -> Result<Vec<String>> {
        let all = self.context.run(self.context.database.all::<ServiceCluster>())?;
        Ok(all.into_iter().map(|cluster| cluster.name).collect())
    }

    /// The configured service clusters, and any further ones that exist.
    pub(crate) fn wanted_service_clusters(&self) -> Result<BTreeSet<String>> {
        let configured =
            (1..=self.context.config.service_clusters).map(|it| format!("service-{it}"));
        Ok(configured.chain(self.service_clusters()?).collect())
    }

    pub(crate) fn service_cluster(&self, name: &str) -> Result<ServiceCluster> {
        let found = self.context.run(self.context.database.get(name))?;
        found.ok_or_else(|| not_set_up(name))
    }

    /// Lists the clusters that have at least one member, service clusters first. No HSM is
    /// contacted.
    pub fn hosted(&self) -> Result<Vec<HostedCluster>> {
        let clusters = self.context.run(self.cluster_table.read())?;
        let kind_of = |id: &str| match clusters.get(id).map(|it| it.custody) {
            _ if is_service_cluster(id) => ClusterKind::Service,
            Some(Custody::Managed) => ClusterKind::Managed,
            _ => ClusterKind::CustomerCustody,
        };

        let is_running = |record: &Deployment| {
            record.instances.iter().any(|it| matches!(it.phase, Phase::Member | Phase::Leaving))
        };
        let running = self.deployments()?.into_iter().filter(is_running);
        Ok(running.map(|it| HostedCluster { kind: kind_of(&it.id), id: it.id }).collect())
    }

    /// Names the clusters that have any recorded daemon, service clusters first.
    pub fn deployed(&self) -> Result<Vec<String>> {
        let records = self.deployments()?.into_iter();
        Ok(records.filter(|it| !it.instances.is_empty()).map(|it| it.id).collect())
    }

    /// Lists every daemon that the database records, beginning with the service clusters' daemons.
    pub fn placements(&self) -> Result<Vec<Placement>> {
        let mut all = Vec::new();
        for Deployment { id, instances, .. } in self.deployments()? {
            all.extend(instances.into_iter().map(|it| Placement {
                hsm: (!it.slot.witness && !is_service_cluster(&id)).then_some(it.slot.id),
                cluster: id.clone(),
                member: it.member_id,
                daemon: it.name,
                zone: it.slot.zone,
                address: it.provider_ip,
            }));
        }
        Ok(all)
    }

    /// Reads the record of a cluster's daemons. For an unknown cluster, the record is empty.
    pub(crate) fn deployment(&self, id: &str) -> Result<Deployment> {
        Ok(self.context.run(self.context.database.get(id))?.unwrap_or_default())
    }

    /// Reads the daemon records of all clusters, service clusters first.
    pub(crate) fn deployments(&self) -> Result<Vec<Deployment>> {
        let table = self.context.run(self.deployment_table.read())?;
        let mut records = Vec::from_iter(table.records().cloned());
        records.sort_by_key(|it| !is_service_cluster(&it.id));
        Ok(records)
    }

    /// Whether a majority of the cluster's HSMs answers now.
    pub fn has_majority(&self, id: &str) -> bool {
        self.view_of(id).is_ok_and(|view| view.health.has_majority)
    }

    /// Connects to the HSM from which to back a cluster up: one in the majority or, if there is no
    /// majority, the most advanced survivor.
    ///
    /// Returns `None` if the cluster cannot be backed up yet, because it is not active or has no
    /// backup recipient.
    pub fn backup_connection(&self, id: &str) -> Result<Option<(Connection, Health)>> {
        let view = self.view_of(id)?;
        if !view.is_active() || view.status.backup_recipients.is_empty() {
            return Ok(None);
        }
        Ok(Some((view.from.connect(&self.context)?, view.health)))
    }

    /// Connects to an HSM in the majority of the first service cluster, which holds the escrow key.
    pub(crate) fn escrow_holder(&self) -> Result<(Connection, Health)> {
        for instance in self.deployment(FIRST_SERVICE_CLUSTER)?.instances {
            let mut connection = instance.connect(&self.context)?;
            if let Some(health) = connection.health().ok().filter(|health| health.has_majority) {
                return Ok((connection, health));
            }
        }
        Err(invalid("the service cluster has no majority"))
    }

    /// Asks the first service cluster to approve, with its pool key, the move from the escrow key
    /// `current` to its newest one. Returns nothing if it has no pool key, or does not hold `current`.
    pub(crate) fn approve_escrow_successor(&self, current: &[u8]) -> Result<Vec<u8>> {
        let (mut holder, health) = self.escrow_holder()?;
        if health.pool_key.is_empty() {
            return Ok(Vec::new());
        }
        match holder.approve_escrow_successor(current) {
            Err(ProviderError::Refused(Refusal::BackupNotEscrowed)) => Ok(Vec::new()),
            approval => Ok(approval?),
        }
    }

    /// Polls a cluster over new connections.
    pub(crate) fn view_of(&self, id: &str) -> Result<View> {
        let record = self.deployment(id)?;
        let view = Monitor::default().poll(&self.context, &record)?.view;
        view.ok_or_else(|| invalid(format!("no HSM of {id} answers")))
    }

    /// Polls a service cluster over connections that stay open between calls.
    pub(crate) fn survey(&self, name: &str) -> Result<(Deployment, Observation)> {
        let record = self.deployment(name)?;
        let mut monitors = self.surveys.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = monitors.entry(name.to_owned()).or_default().poll(&self.context, &record)?;
        Ok((record, seen))
    }
}
