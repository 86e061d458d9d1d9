//! The backups of a customer's cluster, which are kept in the database.

use std::fs::File;
use std::io::Seek as _;

use casemate_database::Record as _;

use crate::files;
use crate::installation::Installation;
use crate::model::{Backup, BackupState};
use crate::site::Site;
use crate::site::error::{Result, invalid};

/// Stores a backup that was just taken, and returns the name of its content.
pub(super) fn store_newest(
    installation: &Installation,
    mut record: Backup,
    content: File,
) -> Result<String> {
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
    store(site, record, content)
}

/// Returns the name of the content.
pub(super) fn store(site: &Site, mut record: Backup, content: File) -> Result<String> {
    let (database, account) = (&site.database, record.account.clone());
    site.run(async {
        let mut earlier = database.list::<Backup>(&record.scope()).await?;
        earlier.retain(|it| it.cluster_id == record.cluster_id);
        // The record comes first, so that no content is left without one. A crash leaves it
        // unfinished, and the next backup takes it over.
        if let Some(unfinished) =
            earlier.into_iter().find(|it| it.state == BackupState::CreateInProgress)
        {
            (record.id, record.content) = (unfinished.id, unfinished.content);
        }
        database.put_for(&account, &record).await?;
        database.put_blob_from(&record.content, content).await?;
        database
            .update_for(&account, &record.id, |it: &mut Backup| it.state = BackupState::Ready)
            .await?;
        Ok(record.content)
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
