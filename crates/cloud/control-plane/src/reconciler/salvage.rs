//! Brings back what only an abandoned copy of a cluster has. A service cluster replicates keys from a
//! scratch clone, and a customer gets the copy as a backup.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use casemate_aws_wire::now_millis;
use casemate_iam::Activity;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_sdk::backup_chain::Link;
use casemate_sdk::provider::ProviderError;
use casemate_sdk::{AttributeType, Attributes, Client, Credentials, Object, Refusal, Search};
use serde_json::json;

use super::copies::{self, Offer, last_link_of};
use super::service_backups::BackupFiles;
use super::tenant_backups;
use crate::files;
use crate::installation::Installation;
use crate::installation::service_access::{CONTROL_PLANE_USER, KMS_USER, SECRETS_KEY};
use crate::model::{Backup, Cluster, ClusterState};
use crate::site::error::{Result, invalid};

/// What [`Installation::salvage`] has found.
pub struct Salvaged {
    /// The `CKA_ID` of each key material that the cluster has now.
    pub materials: Vec<String>,
    /// Whether the copy may have an escrow key that the cluster lacks.
    pub has_other_escrow_key: bool,
}

fn secrets_keys(client: &Client) -> Result<Vec<Object>> {
    let mut search = Search::new(Attributes::new()).with_attributes(&[AttributeType::Label]);
    let (prefix, mut keys) = (format!("{SECRETS_KEY}-"), Vec::new());
    while !search.is_done() {
        for found in search.next_page(client, usize::MAX)? {
            let label = found.attributes.bytes(AttributeType::Label).unwrap_or_default();
            if found.owner == CONTROL_PLANE_USER && label.starts_with(prefix.as_bytes()) {
                keys.push(found.object);
            }
        }
    }
    Ok(keys)
}

impl Installation {
    /// A service cluster's intact files in `backups/` with their last links, the newest first.
    pub fn backup_files(&self, cluster: &str) -> Result<Vec<(PathBuf, Link)>> {
        let files = BackupFiles::of(&self.site, cluster).list(None)?.into_iter();
        let read = |(path, _): (PathBuf, _)| last_link_of(&path).ok().map(|link| (path, link));
        let mut files: Vec<_> = files.filter_map(read).collect();
        files.sort_by_key(|(_, link)| std::cmp::Reverse(link.time_ms()));
        Ok(files)
    }

    /// Restores a service cluster's `backup` in `scratch`, an empty installation with the same
    /// credentials. Then it copies the `wanted` key materials and the control plane's keys from there.
    pub fn salvage(
        &self,
        name: &str,
        (backup, keys): (&Path, &[RecoveryKey]),
        scratch: &Self,
        wanted: &BTreeSet<String>,
    ) -> Result<Salvaged> {
        let materials = self.salvage_materials(name, (backup, keys), scratch, wanted)?;
        self.replicate(name, scratch, CONTROL_PLANE_USER, &mut secrets_keys)?;
        let has_other_escrow_key = !self.copy_escrow_keys(name, scratch, keys)?;
        Ok(Salvaged { materials, has_other_escrow_key })
    }

    /// Like [`Self::salvage`], without the control plane's keys, which a rotation may have retired.
    /// Returns the materials that it has found.
    pub fn salvage_materials(
        &self,
        name: &str,
        (backup, keys): (&Path, &[RecoveryKey]),
        scratch: &Self,
        wanted: &BTreeSet<String>,
    ) -> Result<Vec<String>> {
        scratch.accept_retired_logins()?;
        scratch.site.run(scratch.site.database.put(&self.service_cluster(name)?))?;
        let search = copies::Search { given: Some(backup), exact: true, ..Default::default() };
        let chosen = scratch.choose_copy(name, &search)?;
        let chosen =
            chosen.ok_or_else(|| invalid(format!("it is no backup of the present {name}")))?;
        scratch.start_over(name, Some(&scratch.import(name, chosen, keys)?))?;
        scratch.while_holding_lease(|| scratch.converge_service(name, keys, &|_| {}))?;

        let mut materials = Vec::new();
        self.replicate(name, scratch, KMS_USER, &mut |source| {
            let mut objects = Vec::new();
            for id in wanted {
                let found = source.find(Attributes::new().id(id.as_bytes()))?;
                materials.extend(found.first().map(|_| id.clone()));
                objects.extend(found);
            }
            Ok(objects)
        })?;
        Ok(materials)
    }

    /// Copies the keys of `user` that `select` finds in the scratch clone.
    fn replicate(
        &self,
        name: &str,
        scratch: &Self,
        user: &'static str,
        select: &mut dyn FnMut(&Client) -> Result<Vec<Object>>,
    ) -> Result<()> {
        let cluster = self.service_cluster(name)?;
        let (source, target) = (scratch.log_in(&cluster, user)?, self.log_in(&cluster, user)?);
        let login = Credentials::new(user, &self.password(&cluster, user));
        let [from, to] = [&source, &target].map(|it| it.admin(login.clone()));
        for key in select(&source)? {
            to.import_key(from.export_key(&key, &to)?)?;
        }
        Ok(target.logout()?)
    }

    /// Returns `false` if an HSM is too old for that.
    fn copy_escrow_keys(&self, name: &str, scratch: &Self, keys: &[RecoveryKey]) -> Result<bool> {
        let (theirs, ours) = (scratch.view_of(name)?, self.view_of(name)?);
        if theirs.health.escrow_generation == 0
            || theirs.health.escrow_key == ours.health.escrow_key
        {
            return Ok(true);
        }
        let authority = self.site.credentials.pinned_authority(&ours.health.authority)?;
        let mut clone = theirs.from.connect(&scratch.site)?;
        match ours.from.connect(&self.site)?.copy_escrow_keys(&mut clone, keys, &authority) {
            // The copied key may be one that was retired.
            Ok(true) => self.rotate_escrow_key().map(|()| true),
            Ok(false) => Ok(true),
            Err(ProviderError::Refused(Refusal::UnknownRequest | Refusal::Malformed)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds a file to the backups of a customer's cluster, and tells the customer. Returns the backup's
    /// id, or `None` if the cluster has been deleted.
    pub fn offer_backup(&self, id: &str, path: &Path) -> Result<Option<String>> {
        let (site, database) = (&self.site, &self.site.database);
        let cluster = site.run(database.get::<Cluster>(id))?;
        let Some(cluster) = cluster.filter(|it| it.state != ClusterState::Deleted) else {
            return Ok(None);
        };
        let time = i64::try_from(last_link_of(path)?.time_ms()).unwrap_or(i64::MAX);
        let backup = Backup::of(&cluster);
        tenant_backups::store(site, &backup, File::open(path).map_err(files::at(path))?)?;
        let offer = Offer { backup: backup.id.clone(), time, made: now_millis() };
        self.update_history(id, |history| history.offer = Some(offer))?;
        let details = json!({ "clusterId": id, "backupId": backup.id, "copyTime": copies::format_time(time) });
        let event = Activity::service("cloudhsm", "OfferBackup").details(details);
        event.account(&cluster.account).region(&cluster.region).record();
        Ok(Some(backup.id))
    }
}
