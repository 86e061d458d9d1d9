//! Access to all clusters for those who back them up.

use std::net::Ipv4Addr;

use casemate_crypto::Secret;
use casemate_sdk::provider::{Connection, Health};
use serde::{Deserialize, Serialize};

use super::Installation;
use crate::config::HostingConfig;
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::View;
use crate::deployment::plan::ClusterKind;
use crate::deployment::record::{Deployment, Phase};
use crate::model::Custody;
use crate::site::credentials::{Credentials, KeyForm};
use crate::site::error::{Result, invalid};

/// A service cluster or a customer's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostedCluster {
    /// A service cluster's name, or the API id.
    pub id: String,
    /// Who can open its backups.
    pub kind: ClusterKind,
}

/// An HSM or a witness, by each of its names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Placement {
    /// A service cluster's name, or the API id.
    pub cluster: String,
    /// The `HsmId` of a customer's HSM, which its replacement inherits.
    pub hsm: Option<String>,
    /// The id by which its cluster knows it, once it has reported one.
    pub member: Option<String>,
    /// The name of its daemon.
    pub daemon: String,
    /// Its availability zone.
    pub zone: String,
    /// Where the front ends reach it. On a pool, that is its host.
    pub address: Ipv4Addr,
}

/// The installation's keys for a backup store.
pub struct BackupKeys {
    /// 32 bytes from which the key that signs backups derives.
    pub signing_seed: Secret,
    /// The seeds that rotations have replaced, the newest first.
    pub retired_seeds: Vec<Secret>,
    /// Whether the rotation that brought `signing_seed` is under way.
    pub is_rotating: bool,
    /// The public half of the current recovery key.
    pub recovery_public_key: Vec<u8>,
    /// How its private half is held.
    pub recovery_key_form: KeyForm,
}

impl BackupKeys {
    /// A generation signs as soon as it is announced.
    pub(crate) fn of(credentials: &Credentials) -> Result<Self> {
        let mut seeds = credentials.generations().map(|it| it.derive_key("backup-signer"));
        Ok(Self {
            signing_seed: seeds.next().ok_or_else(|| invalid("the credentials have no secret"))?,
            retired_seeds: seeds.collect(),
            is_rotating: credentials.stage().is_some(),
            recovery_public_key: credentials.recovery_key()?,
            recovery_key_form: credentials.recovery_key_form,
        })
    }
}

/// Whether `id` has the form of a service cluster's name.
pub(crate) fn is_service_cluster(id: &str) -> bool {
    id.strip_prefix("service-").is_some_and(|number| number.parse::<u8>().is_ok())
}

impl Installation {
    /// Reads them from the credentials.
    pub fn backup_keys(config: &HostingConfig) -> Result<BackupKeys> {
        BackupKeys::of(&Credentials::read(&config.credentials_file())?)
    }

    /// Those of the credentials that this process uses.
    pub fn backup_keys_in_use(&self) -> Result<BackupKeys> {
        BackupKeys::of(&self.site.credentials)
    }

    /// The clusters that have a member, service clusters first. It reads only the database.
    pub fn hosted_clusters(&self) -> Result<Vec<HostedCluster>> {
        let clusters = self.site.run(self.mirrors.clusters.read())?;
        let is_running = |record: &Deployment| {
            record.instances.iter().any(|it| matches!(it.phase, Phase::Member | Phase::Leaving))
        };
        let hosted =
            self.deployments()?.into_iter().filter(is_running).map(|Deployment { id, .. }| {
                let kind = match clusters.get(&id).map(|it| it.custody) {
                    _ if is_service_cluster(&id) => ClusterKind::Service,
                    Some(Custody::Managed) => ClusterKind::Managed,
                    _ => ClusterKind::CustomerCustody,
                };
                HostedCluster { id, kind }
            });
        Ok(hosted.collect())
    }

    /// Names the clusters that have any recorded daemon, service clusters first.
    pub fn deployed_clusters(&self) -> Result<Vec<String>> {
        let records = self.deployments()?.into_iter();
        Ok(records.filter(|it| !it.instances.is_empty()).map(|it| it.id).collect())
    }

    /// Every daemon that the database has, those of service clusters first.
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

    pub(crate) fn deployments(&self) -> Result<Vec<Deployment>> {
        let mut records =
            Vec::from_iter(self.site.run(self.mirrors.deployments.read())?.records().cloned());
        records.sort_by_key(|it| !is_service_cluster(&it.id));
        Ok(records)
    }

    /// Connects to an HSM of the majority or, without one, to the most advanced survivor. Returns
    /// `None` if the cluster cannot be backed up yet: it is not active, or has no recipient.
    pub fn backup_connection(&self, id: &str) -> Result<Option<(Connection, Health)>> {
        let view = self.view_of(id)?;
        if !view.is_active() || view.status.backup_recipients.is_empty() {
            return Ok(None);
        }
        Ok(Some((view.from.connect(&self.site)?, view.health)))
    }

    pub(crate) fn view_of(&self, id: &str) -> Result<View> {
        let record = self.deployment(id)?;
        let view = Monitor::default().poll(&self.site, &record)?.view;
        view.ok_or_else(|| invalid(format!("no HSM of {id} answers")))
    }
}
