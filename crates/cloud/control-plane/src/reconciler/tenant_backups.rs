//! The backups of a customer's cluster, which are kept in the database.

use std::fs::File;
use std::io::Seek as _;

use casemate_database::Record as _;

use crate::deployment::record::Deployment;
use crate::files;
use crate::installation::Installation;
use crate::model::Backup;
use crate::site::Site;
use crate::site::error::{HostingError, Result, invalid};

/// Dates a new record so that it sorts after its cluster's other backups.
pub(super) fn as_newest(installation: &Installation, mut record: Backup) -> Result<Backup> {
    let (site, database) = (&installation.site, &installation.site.database);
    // A slow clock must not make it expire early.
    record.created += installation.clock_lag()?;
    if installation.agreed_time()?.is_some() {
        // A fast clock dated these, and they would sort after the newest.
        let is_future =
            |it: &Backup| it.cluster_id == record.cluster_id && it.created > record.created;
        for backup in site.run(database.list(&record.scope()))?.into_iter().filter(is_future) {
            site.run(
                database.update(&backup.id, |it: &mut Backup| it.created = record.created - 1),
            )?;
        }
    }
    Ok(record)
}

/// Stores a new record together with its content, and returns the name of that.
pub(super) fn store(site: &Site, record: &Backup, content: File) -> Result<String> {
    site.run(async {
        // Nobody knows the record yet, so the account's calls need not wait for its content.
        let mut transaction = site.database.begin_for(&record.id).await?;
        transaction.put_blob_from(&record.content, content).await?;
        transaction.put(record).await?;
        transaction.commit().await.map(|()| record.content.clone())
    })
}

/// Stores a new record that names the content of its cluster's last backup.
pub(super) fn store_sharing(site: &Site, record: &Backup) -> Result<()> {
    site.runtime.block_on(async {
        let mut transaction = site.database.begin_for(&record.account).await?;
        // As long as the deployment names the content, retention cannot have destroyed it.
        let last =
            transaction.get::<Deployment>(&record.cluster_id).await?.and_then(|it| it.backup);
        if last.is_none_or(|it| it.content != record.content) {
            return Err(HostingError::Superseded);
        }
        transaction.put(record).await?;
        Ok(transaction.commit().await?)
    })
}

/// Copies the content into a temporary file.
pub(super) fn open(site: &Site, name: &str) -> Result<File> {
    let mut file = files::temporary(&site.config.directory)?;
    if !site.run(site.database.get_blob_into(name, &mut file))? {
        return Err(invalid(format!("the content of {name} is missing")));
    }
    file.rewind()?;
    Ok(file)
}
