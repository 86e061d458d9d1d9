//! Merges the clusters, backups and networks of a lost history.
//!
//! A cluster that has daemons in the database keeps them: the reconciler adopts the members that it
//! does not know, or names `cluster adopt`. The merge deletes no cluster, HSM or backup.

use casemate_database::{Merge, Record as _, Resolution, Transaction, Versions};

use super::Installation;
use super::service_access::ServiceCluster;
use crate::deployment::claim_addresses;
use crate::deployment::record::Deployment;
use crate::model::{Backup, BackupState, Cluster, ClusterState, Hsm};
use crate::network::{self, NetworkInterface, PROVIDER_POOL, SecurityGroup, Subnet, Vpc};
use crate::site::Site;
use crate::site::error::Result;

fn merge_backup(versions: &Versions<Backup>) -> Resolution<Backup> {
    if let Some(created) = versions.created() {
        return Resolution::Put(created.clone());
    }
    let Some((base, lost, current)) = versions.all() else { return Resolution::Keep };
    let mut backup = current.clone();
    let is_unchanged = (base.state, base.delete_at) == (current.state, current.delete_at);
    if is_unchanged && lost.state == BackupState::Ready {
        (backup.state, backup.delete_at) = (lost.state, None);
    }
    backup.never_expires |= lost.never_expires && !base.never_expires;
    let [old, new] = [base, lost].map(|it| it.policy.as_deref());
    if base.policy == current.policy && old != new && casemate_iam::narrows(old, new) {
        (backup.policy, backup.principal_ids) = (lost.policy.clone(), lost.principal_ids.clone());
    }
    Resolution::Put(backup)
}

fn merge_group(versions: &Versions<SecurityGroup>) -> Option<SecurityGroup> {
    let Some((base, lost, current)) = versions.all() else { return versions.created().cloned() };
    let has = |group: &SecurityGroup, id: &str| group.rules.iter().any(|rule| rule.id == id);
    let mut group = current.clone();
    group.rules.retain(|rule| has(lost, &rule.id) || !has(base, &rule.id));
    Some(group)
}

/// The lost record of a cluster's daemons, if the database has had none of its own since.
fn merge_deployment(versions: &Versions<Deployment>) -> Option<Deployment> {
    let current = versions.current.clone().unwrap_or_default();
    let backup = versions.base.as_ref().and_then(|it| it.backup.as_ref());
    let is_idle = current.instances.is_empty() && current.backup.as_ref() == backup;
    let lost = versions.lost.clone().filter(|it| is_idle && *it != current)?;
    Some(Deployment { revision: lost.revision.max(current.revision) + 1, ..lost })
}

/// Whether the database's record is one that a lost cluster's HSMs can join.
fn takes_hsms(versions: &Versions<Cluster>) -> bool {
    let is_empty = |it: &Cluster| {
        it.hsms.is_empty()
            && !matches!(it.state, ClusterState::DeleteInProgress | ClusterState::Deleted)
    };
    versions.created().is_some() || versions.current.as_ref().is_some_and(is_empty)
}

fn merge_cluster(versions: &Versions<Cluster>, with_hsms: bool) -> Option<Cluster> {
    let lost = versions.lost.as_ref()?;
    let Some(mut cluster) = versions.current.clone() else { return versions.created().cloned() };
    if with_hsms && lost.deleted.is_none() {
        let Cluster { tags, retention_days, .. } = cluster;
        cluster = Cluster { tags, retention_days, ..lost.clone() };
    }
    let is_same_key = cluster.certificates.cluster_csr == lost.certificates.cluster_csr;
    if is_same_key && cluster.trust_anchor.is_none() && lost.trust_anchor.is_some() {
        cluster.trust_anchor.clone_from(&lost.trust_anchor);
        cluster.certificates.clone_from(&lost.certificates);
    }
    if versions.base.as_ref().is_some_and(|base| base.retention_days == cluster.retention_days) {
        cluster.retention_days = cluster.retention_days.max(lost.retention_days);
    }
    Some(cluster)
}

/// A region keeps the default VPC that it has, and a VPC gets no subnet that overlaps another.
async fn write_networks(merge: &mut Merge) -> Result<()> {
    for mut vpc in merge.lost::<Vpc>()? {
        let mut tx = merge.begin().await?;
        if merge.versions::<Vpc>(&mut tx, &vpc.id).await?.created().is_some() {
            vpc.is_default &= tx.list::<Vpc>(&vpc.scope()).await?.iter().all(|it| !it.is_default);
            tx.put(&vpc).await?;
        }
        merge.commit(tx).await?;
    }
    for mut subnet in merge.lost::<Subnet>()? {
        let mut tx = merge.begin().await?;
        let others = tx.list::<Subnet>(&subnet.scope()).await?;
        let overlaps = |it: &Subnet| it.vpc_id == subnet.vpc_id && it.cidr.overlaps(subnet.cidr.0);
        if merge.versions::<Subnet>(&mut tx, &subnet.id).await?.created().is_some()
            && !others.iter().any(overlaps)
            && let Some(vpc) = tx.get::<Vpc>(&subnet.vpc_id).await?
        {
            subnet.is_default &= vpc.is_default;
            tx.put(&Subnet { link: None, ..subnet }).await?;
        }
        merge.commit(tx).await?;
    }
    for id in merge.ids(SecurityGroup::TABLE) {
        let mut tx = merge.begin().await?;
        if let Some(group) = merge_group(&merge.versions(&mut tx, &id).await?)
            && tx.get::<Vpc>(&group.vpc_id).await?.is_some()
        {
            tx.put(&group).await?;
        }
        merge.commit(tx).await?;
    }
    Ok(())
}

/// A customer's machine leaves the groups that it left in the lost history, and joins no further one.
async fn write_machines(merge: &mut Merge) -> Result<()> {
    for id in merge.ids(NetworkInterface::TABLE) {
        let mut tx = merge.begin().await?;
        let versions = merge.versions::<NetworkInterface>(&mut tx, &id).await?;
        if versions.deleted().is_some_and(|it| it.is_customers) {
            network::delete_interface(&mut tx, &id).await?;
        } else if let Some((base, lost, current)) = versions.all().filter(|it| it.2.is_customers) {
            let mut next = current.clone();
            next.groups.retain(|it| lost.groups.contains(it) || !base.groups.contains(it));
            tx.put(&next).await?;
        } else if let Some(created) = versions.created().filter(|it| it.is_customers)
            && let Some(subnet) = tx.get::<Subnet>(&created.subnet_id).await?
            && network::claim_address(
                &mut tx,
                &subnet.id,
                subnet.cidr.0,
                &id,
                Some(created.address),
            )
            .await?
            .is_some()
        {
            tx.put(created).await?;
        }
        merge.commit(tx).await?;
    }
    Ok(())
}

/// Repeats the operator's `pool unbind` and then `pool bind`, as far as they would succeed now.
async fn write_links(site: &Site, merge: &mut Merge) -> Result<()> {
    for binds in [false, true] {
        for id in merge.ids(Subnet::TABLE) {
            let mut tx = merge.begin().await?;
            let Versions { base, lost, current } = merge.versions::<Subnet>(&mut tx, &id).await?;
            let [old, new] = [base, lost].map(|it| it?.link);
            if let Some(subnet) =
                current.filter(|it| it.link == old && old != new && new.is_some() == binds)
            {
                network::bind_subnet(&mut tx, subnet, new, site.config.network).await?;
            }
            merge.commit(tx).await?;
        }
    }
    Ok(())
}

async fn write_interfaces(
    site: &Site,
    merge: &Merge,
    tx: &mut Transaction,
    hsms: &[Hsm],
) -> Result<()> {
    for id in hsms.iter().filter_map(Hsm::interface_id) {
        if let Some(interface) = merge.versions::<NetworkInterface>(tx, id).await?.created() {
            let is_shared = site.config.network.contains(&interface.address);
            let pool = if is_shared { PROVIDER_POOL } else { &interface.subnet_id };
            network::reserve_address(tx, pool, id, interface.address).await?;
            tx.put(interface).await?;
        }
    }
    Ok(())
}

/// A cluster and its daemons come back in one transaction. Otherwise the reconciler would create
/// new HSMs for it.
async fn write_cluster(site: &Site, merge: &mut Merge, id: &str) -> Result<()> {
    let mut tx = merge.begin().await?;
    let clusters = merge.versions::<Cluster>(&mut tx, id).await?;
    let deployments = merge.versions::<Deployment>(&mut tx, id).await?;
    let is_service = super::hosted::is_service_cluster(id);
    let deployment = merge_deployment(&deployments).filter(|_| is_service || takes_hsms(&clusters));
    if let Some(cluster) = merge_cluster(&clusters, deployment.is_some()) {
        write_interfaces(site, merge, &mut tx, &cluster.hsms).await?;
        tx.put(&cluster).await?;
    }
    if let Some(mut next) = deployment {
        claim_addresses(site, &mut tx, (&Deployment::default(), &mut next), &[]).await?;
        tx.put(&next).await?;
    }
    Ok(merge.commit(tx).await?)
}

async fn write_all(site: &Site, merge: &mut Merge) -> Result<()> {
    Box::pin(write_networks(merge)).await?;
    Box::pin(write_machines(merge)).await?;
    Box::pin(write_links(site, merge)).await?;
    merge.resolve(Backup::TABLE, merge_backup).await?;
    let mut ids = [Cluster::TABLE, Deployment::TABLE].map(|table| merge.ids(table)).concat();
    ids.sort();
    ids.dedup();
    for id in ids {
        Box::pin(write_cluster(site, merge, &id)).await?;
    }
    merge.add_created(ServiceCluster::TABLE).await?;
    merge.ignore_tables(&[Deployment::TABLE, NetworkInterface::TABLE, "addresses"]);
    // The reconciler derives these from the daemons.
    merge.ignore_members(Cluster::TABLE, &["state", "state_message", "eni_id", "host", "created"]);
    Ok(())
}

impl Installation {
    /// Merges what a lost history did to clusters, backups and networks. The backups' blobs must
    /// be stored first.
    pub fn merge_lost_writes(&self, merge: &mut Merge) -> Result<()> {
        self.site.runtime.block_on(Box::pin(write_all(&self.site, merge)))
    }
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
        let merged = |base, current| {
            merge_deployment(&Versions { base, lost: Some(running("lost")), current })
        };
        let idle = Deployment { revision: 7, ..Deployment::default() };
        assert_eq!(merged(None, None).unwrap().instances, running("lost").instances);
        assert_eq!(merged(Some(idle.clone()), Some(idle.clone())).unwrap().revision, 8);
        assert_eq!(merged(None, Some(running("new"))), None);
        let backed_up = Deployment { backup: Some(LastBackup::default()), ..idle };
        assert_eq!(merged(None, Some(backed_up)), None);
    }
}
