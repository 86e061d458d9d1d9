//! The state of the service clusters, for the operator.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::PoisonError;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::admin::MemberHealth;
use serde::{Deserialize, Serialize};

use super::Clusters;
use crate::context::error::Result;
use crate::context::pki::DAEMON_VALIDITY;
use crate::deployment::observation::{Observation, member_health, member_id, own_status};
use crate::deployment::record::{Deployment, Instance, Phase};

/// A member that counts toward its cluster's majority.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Voter {
    /// The member's address. On a pool, this is the address of its host.
    pub address: Ipv4Addr,
    /// Whether the member is healthy according to both itself and the cluster.
    pub is_healthy: bool,
}

/// A service cluster as this front end sees it.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterHealth {
    /// The cluster's name.
    pub id: String,
    /// Whether the cluster has been set up.
    pub ready: bool,
    /// Whether the cluster has a majority, and so accepts writes.
    pub has_majority: bool,
    /// The configured number of HSMs.
    pub hsms_wanted: usize,
    /// The HSMs that serve and are in contact with the majority.
    pub hsms_healthy: usize,
    /// The voting members. Empty if no HSM answers.
    pub voters: Vec<Voter>,
    /// The daemons that are in the error state.
    pub failed: Vec<String>,
    /// The daemons' addresses that `hsms.network` no longer has. Empty on a pool, whose daemons
    /// follow their hosts.
    pub outside_network: Vec<Ipv4Addr>,
    /// What is wrong, if anything.
    pub cause: Option<String>,
    /// The cluster's feature level, or 0 if no HSM answers.
    pub feature_level: u32,
    /// The number of token objects in the cluster. Absent if no HSM answers.
    pub objects: Option<u64>,
    /// The earliest expiry among the certificates of the cluster and its daemons.
    pub certificate_expires: Option<UnixMillis>,
    /// When the cluster's last local backup was taken.
    pub last_backup: Option<UnixMillis>,
    /// The free bytes on the HSM with the least free disk space.
    pub disk_free: Option<u64>,
    /// The size of that HSM's disk.
    pub disk_size: Option<u64>,
}

impl Clusters {
    /// Polls the service clusters. An HSM that does not answer delays the call by up to two
    /// seconds.
    pub fn health(&self) -> Result<Vec<ClusterHealth>> {
        let ready = self.service_clusters()?;
        let health = |name: String| {
            let (record, seen) = self.survey(&name)?;
            if ready.contains(&name) {
                let hsms = record.instances.iter().filter(|it| !it.slot.witness).cloned();
                let mut known = self.service_hsms.lock().unwrap_or_else(PoisonError::into_inner);
                known.insert(name.clone(), hsms.collect());
            }

            let wanted = self.context.config.service_hsms.into();
            let (is_ready, record) = (ready.contains(&name), Deployment { id: name, ..record });
            let outside_network = self.outside_network(&record);
            Ok(ClusterHealth { outside_network, ..summarize(is_ready, wanted, &record, &seen) })
        };
        self.wanted_service_clusters()?.into_iter().map(health).collect()
    }

    fn outside_network(&self, record: &Deployment) -> Vec<Ipv4Addr> {
        if self.context.driver.inventory().is_some() {
            return Vec::new();
        }
        let addresses = record.instances.iter().map(|it| it.provider_ip);
        let network = self.context.config.network;
        addresses.filter(|it| !it.is_unspecified() && !network.contains(it)).collect()
    }

    /// Counts, for each service cluster, the HSMs that are in contact with the majority.
    ///
    /// This works without the database, because it asks the HSMs that [`Self::health`] last found.
    /// They are asked in parallel, so HSMs that do not answer cost two seconds in total.
    pub fn count_in_majority(&self) -> BTreeMap<String, usize> {
        let known = self.service_hsms.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_in_majority = |hsm: &Instance| {
            let health =
                hsm.connect(&self.context).ok().and_then(|mut connection| connection.health().ok());
            health.is_some_and(|it| it.has_majority)
        };

        std::thread::scope(|scope| {
            let ask = |hsm| {
                let thread = std::thread::Builder::new().name("survey".into());
                thread.spawn_scoped(scope, move || is_in_majority(hsm)).ok()
            };

            let asked = known
                .iter()
                .map(|(name, hsms)| (name, Vec::from_iter(hsms.iter().filter_map(ask))));

            // Collecting starts all threads before the first is joined.
            let counts = Vec::from_iter(asked).into_iter().map(|(name, threads)| {
                let answers = threads.into_iter().filter_map(|it| it.join().ok());
                (name.clone(), answers.filter(|it| *it).count())
            });
            counts.collect()
        })
    }
}

fn voters(record: &Deployment, seen: &Observation) -> Vec<Voter> {
    let members = seen.view.iter().flat_map(|view| &view.status.hsms).filter(|it| it.votes);
    let voters = members.map(|member| {
        let id = Some(member_id(&member.hsm));
        let daemon = record.instances.iter().find(|it| it.member_id == id);
        Voter {
            address: daemon.map_or(Ipv4Addr::UNSPECIFIED, |it| it.provider_ip),
            is_healthy: member_health(member) == MemberHealth::Healthy
                && daemon.is_some_and(|it| seen.is_healthy(it)),
        }
    });
    voters.collect()
}

fn summarize(ready: bool, wanted: usize, record: &Deployment, seen: &Observation) -> ClusterHealth {
    let hsms = || record.instances.iter().filter(|it| !it.slot.witness);
    let own = || hsms().filter_map(|it| own_status(seen.health(it)?));
    let has_majority = seen.view.as_ref().is_some_and(|view| view.health.has_majority);
    let hsms_healthy = hsms().filter(|it| seen.is_healthy(it)).count();

    let summary = match (ready, has_majority) {
        (false, _) => Some("it is not set up yet".to_owned()),
        (true, false) => Some("it has no majority".to_owned()),
        _ => (hsms_healthy < wanted).then(|| format!("{hsms_healthy} of {wanted} HSMs serve")),
    };
    let complaints = record.instances.iter().filter(|it| it.phase != Phase::Destroying);
    let complaints = complaints.filter_map(|it| seen.complaint(it));
    let causes: Vec<_> = summary.into_iter().chain(complaints).collect();

    let status = seen.view.as_ref().map(|view| &view.status);
    let seconds = own()
        .map(|it| it.certificate_end)
        .chain(status.into_iter().flat_map(|it| [it.cluster_certificate_end, it.trust_anchor_end]));
    let ends = seconds.filter_map(|it| i64::try_from(it).ok()?.checked_mul(1_000)).map(UnixMillis);
    let validity = DAEMON_VALIDITY.unsigned_abs();
    let starts = record.instances.iter().map(|it| it.started).filter(|it| *it > UnixMillis::EPOCH);

    let fullest = own().filter(|it| it.disk_size > 0).min_by_key(|it| it.disk_free);
    let failed = hsms().filter(|it| {
        seen.health(it).and_then(own_status).map(member_health) == Some(MemberHealth::Failed)
    });

    ClusterHealth {
        id: record.id.clone(),
        ready,
        has_majority,
        hsms_wanted: wanted,
        hsms_healthy,
        voters: voters(record, seen),
        failed: failed.map(|it| it.name.clone()).collect(),
        outside_network: Vec::new(),
        cause: (!causes.is_empty()).then(|| causes.join("; ")),
        feature_level: status.map_or(0, |it| it.feature_level),
        objects: status.map(|it| it.objects),
        certificate_expires: ends
            .filter(|it| *it > UnixMillis::EPOCH)
            .chain(starts.map(|it| it + validity))
            .min(),
        last_backup: record.backup.as_ref().map(|it| it.taken).filter(|it| *it > UnixMillis::EPOCH),
        disk_free: fullest.map(|it| it.disk_free),
        disk_size: fullest.map(|it| it.disk_size),
    }
}
