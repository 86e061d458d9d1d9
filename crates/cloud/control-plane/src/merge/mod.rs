//! How clusters, backups and networks merge.
//!
//! Placement follows the daemons that exist. A cluster that has daemons in the database keeps them:
//! the reconciler adopts the members that it does not know, or names `cluster adopt`.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub(crate) mod contents;
mod networks;

use casemate_database::{Draft, Merged, Record as _, Result, Rules, Shape};
use ipnet::Ipv4Net;

use self::networks::allocation;
use crate::access::secrets_key::KeyInUse;
use crate::backups::copies::RestoreHistory;
use crate::clusters::ServiceCluster;
use crate::clusters::hand_over::HandOver;
use crate::deletions::abandoned::AbandonedChain;
use crate::deployment::record::Deployment;
use crate::model::{Backup, BackupState, Cluster, ClusterState, Hsm, HsmState};
use crate::network::{Allocation, NetworkInterface, PROVIDER_POOL, SecurityGroup, Subnet, Vpc};

const BACKUP: Shape = Shape {
    together: &[&["policy", "principal_ids"], &["state", "delete_at"]],
    has_waiting_period: true,
    ..Shape::TAGGED
};
const CLUSTER: Shape = Shape {
    derived: &[
        "state",
        "state_message",
        "hsms",
        "deleted",
        "certificates",
        "trust_anchor",
        "custody",
        "attestation",
    ],
    ..Shape::TAGGED
};

/// A backup that the lost history destroyed is due once deletions resume.
fn plan_backup(draft: &mut Draft<'_>) -> Result<()> {
    for mut backup in draft.merge::<Backup>(&BACKUP)? {
        let exists = |it: &Backup| it.state != BackupState::Deleted;
        if let Some(current) = backup.current.clone().filter(exists) {
            let due = Backup {
                state: BackupState::PendingDeletion,
                delete_at: Some(draft.end_time()),
                ..current
            };
            for version in [&mut backup.result, &mut backup.alternative] {
                *version = version.take().filter(exists).or_else(|| Some(due.clone()));
            }
        }
        draft.accept(&backup)?;
    }
    Ok(())
}

/// The lost record of a cluster's daemons, if the database has had none of its own since.
fn returning_daemons([base, lost, current]: [Option<Deployment>; 3]) -> Option<Deployment> {
    let current = current.unwrap_or_default();
    let is_idle = current.instances.is_empty() && current.backup == base.and_then(|it| it.backup);
    let lost = lost.filter(|it| is_idle && *it != current)?;
    Some(Deployment { revision: lost.revision.max(current.revision) + 1, ..lost })
}

/// Whether the lost history's HSMs can join the database's record.
fn takes_hsms(cluster: &Merged<Cluster>) -> bool {
    let is_empty = |it: &Cluster| it.hsms.is_empty() && it.deleted.is_none();
    cluster.added().is_some() || cluster.current.as_ref().is_some_and(is_empty)
}

/// Takes what describes the HSMs from the history whose daemons the cluster has.
fn follow_daemons(merged: &mut Merged<Cluster>, has_lost_daemons: bool) {
    let Some(current) = &merged.current else { return };
    let lost = merged.lost.as_ref().filter(|it| it.deleted.is_none());
    let mut placed = lost.filter(|_| has_lost_daemons).unwrap_or(current).clone();
    if let Some(lost) =
        lost.filter(|it| it.certificates.cluster_csr == placed.certificates.cluster_csr)
        && placed.trust_anchor.is_none()
    {
        placed.trust_anchor.clone_from(&lost.trust_anchor);
        placed.certificates.clone_from(&lost.certificates);
    }

    let has = |cluster: Option<&Cluster>, id: &str| {
        cluster
            .iter()
            .flat_map(|it| &it.hsms)
            .any(|it| it.id == id && it.state != HsmState::DeleteInProgress)
    };
    let hsms = current.hsms.iter().map(|it| it.id.as_str());
    let hsms =
        hsms.filter(|id| has(merged.base.as_ref(), id) && has(Some(current), id) && !has(lost, id));
    let is_deleted = lost.is_none()
        && merged.base.is_some()
        && current.deleted.is_none()
        && current.state != ClusterState::Deleted;
    let deleted = Vec::from_iter(hsms.chain(is_deleted.then_some("the cluster"))).join(" and ");

    for version in [&mut merged.result, &mut merged.alternative] {
        let Cluster { tags, retention_days, .. } = version.take().unwrap_or_else(|| placed.clone());
        *version = Some(Cluster { tags, retention_days, ..placed.clone() });
    }
    if !deleted.is_empty() {
        merged
            .flag(format!("the lost history deleted {deleted}, which only the owner can do again"));
    }
}

/// A cluster and its daemons come back together. Otherwise the reconciler would create new HSMs.
fn plan_cluster(draft: &mut Draft<'_>, provider: Ipv4Net, on_hosts: bool) -> Result<()> {
    let cluster = draft.merge::<Cluster>(&CLUSTER)?.pop();
    let daemons = draft.merge::<Deployment>(&Shape::PLAIN)?.pop();
    let daemons = daemons.and_then(|it| returning_daemons([it.base, it.lost, it.current]));
    let daemons = daemons.filter(|_| cluster.as_ref().is_none_or(takes_hsms));

    if let Some(mut cluster) = cluster {
        follow_daemons(&mut cluster, daemons.is_some());
        for id in cluster.result.iter().flat_map(|it| &it.hsms).filter_map(Hsm::interface_id) {
            if let (None, Some(lost)) =
                (draft.get::<NetworkInterface>(id)?, draft.lost::<NetworkInterface>(id)?)
            {
                let pool =
                    if provider.contains(&lost.address) { PROVIDER_POOL } else { &lost.subnet_id };
                draft.put(&allocation(pool, id, lost.address))?;
                draft.put(&lost)?;
            }
        }
        draft.accept(&cluster)?;
    }

    for instance in daemons.iter().flat_map(|it| &it.instances) {
        let owner = if on_hosts { &instance.name } else { &instance.slot.id };
        draft.put(&allocation(PROVIDER_POOL, owner, instance.provider_ip))?;
    }
    daemons.iter().try_for_each(|it| draft.put_lost(it))
}

/// The rules for clusters, backups and networks, given the provider's network and whether the HSMs
/// run on a pool of hosts. [`crate::Backups::contents_to_merge`] must be stored first.
#[must_use]
pub fn merge_rules(provider: Ipv4Net, on_hosts: bool) -> Vec<Rules> {
    const REGION: &[&str] = &["account", "region"];
    const NETWORKS: &[(&str, &[&str])] = &[
        (Vpc::TABLE, REGION),
        (Subnet::TABLE, REGION),
        (SecurityGroup::TABLE, REGION),
        (NetworkInterface::TABLE, REGION),
    ];
    vec![
        Rules::new(NETWORKS, move |it| networks::plan(it, provider)),
        Rules::new(&[(Backup::TABLE, &["id"])], plan_backup),
        Rules::new(&[(Cluster::TABLE, &["id"]), (Deployment::TABLE, &["id"])], move |it| {
            plan_cluster(it, provider, on_hosts)
        }),
        Rules::appended(&[ServiceCluster::TABLE]),
        Rules::quiet(&[AbandonedChain::TABLE]),
        // `SecretsKey::follow_merges` follows once the service cluster has that key.
        Rules::skipped(&[
            Allocation::TABLE,
            RestoreHistory::TABLE,
            HandOver::TABLE,
            KeyInUse::TABLE,
        ]),
    ]
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::deployment::record::{Instance, LastBackup, Phase, Slot};

    fn running(suffix: &str) -> Deployment {
        let slot = Slot { id: "hsm".into(), zone: "a".into(), interface: None, witness: false };
        Deployment::default().with(Instance::new(slot, suffix, Ipv4Addr::LOCALHOST, Phase::Member))
    }

    #[test]
    fn lost_daemons_return_only_to_a_cluster_that_has_had_none_since() {
        let merged = |base, current| returning_daemons([base, Some(running("lost")), current]);
        let idle = Deployment { revision: 7, ..Deployment::default() };
        assert_eq!(merged(None, None).unwrap().instances, running("lost").instances);
        assert_eq!(merged(Some(idle.clone()), Some(idle.clone())).unwrap().revision, 8);
        assert_eq!(merged(None, Some(running("new"))), None);
        let backed_up = Deployment { backup: Some(LastBackup::default()), ..idle };
        assert_eq!(merged(None, Some(backed_up)), None);
    }
}
