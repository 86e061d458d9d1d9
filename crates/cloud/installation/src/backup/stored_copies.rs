//! Lets the control plane list and download the clusters' backups in the backup store. To restore a
//! cluster, it chooses the best *copy* among these and the local ones.

use std::cell::RefCell;
use std::fs::File;
use std::io;

use crate::error::Result;
use crate::recovery_key;
use casemate_backup::{Archive, Selection, Status, Store, StoreConfig, StoredCopy, own_generation};
use casemate_control_plane::HostingConfig;
use casemate_control_plane::copies::{CopyStore, Download, StoreEntry, StoreListing};
use casemate_database::Database;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_sdk::backup_chain::Link;
use tokio::runtime::Handle;

/// The clusters' backups in a backup store.
pub struct StoredCopies {
    archive: RefCell<Archive>,
    selection: Selection,
    /// Whether the operator has chosen a time or a generation, and so has given up all later
    /// writes.
    is_rollback: bool,
}

fn link_of(copy: &StoredCopy) -> io::Result<Link> {
    let header = hex::decode(&copy.cursor).map_err(io::Error::other)?;
    Link::from_header(header).map_err(io::Error::other)
}

impl StoredCopies {
    /// Offers the copies that a restore with this `selection` may use.
    pub const fn selected(archive: Archive, selection: Selection) -> Self {
        let is_rollback = selection.at.is_some() || selection.generation.is_some();
        Self { archive: RefCell::new(archive), selection, is_rollback }
    }

    /// Offers the newest copies, for an installation that still has its database. Without recovery
    /// `keys`, only the copies of customers' clusters can be read.
    pub fn open(
        (store, hsms): (&StoreConfig, &HostingConfig),
        database: &Database,
        runtime: &Handle,
        keys: &[RecoveryKey],
    ) -> Result<Self> {
        let identity = recovery_key::identity(hsms)?;
        let mut archive =
            Archive::new(Store::open(store)?, runtime.clone(), identity.signer(), keys)?;
        archive.read_as(&identity);

        // If a second installation writes to this store, any later generation belongs to that
        // installation, so only our own generation is used.
        let status = runtime.block_on(Status::read(database))?;
        let is_shared = status.is_some_and(|status| status.second_writer.is_some());
        let generation = runtime.block_on(own_generation(database))?.filter(|_| is_shared);
        let selection = Selection { generation, ..Selection::default() };
        Ok(Self { archive: RefCell::new(archive), selection, is_rollback: false })
    }

    /// The clusters that had HSMs when they were last backed up.
    pub fn running_clusters(&self) -> Result<Vec<String>> {
        let archive = self.archive.borrow();
        let mut running = Vec::new();
        for cluster in archive.clusters()? {
            let copies = archive.copies(&cluster, self.selection)?.copies;
            running.extend(copies.first().is_some_and(|it| !it.has_ended).then_some(cluster));
        }
        Ok(running)
    }

    fn entry(&self, copy: StoredCopy) -> io::Result<StoreEntry<'_>> {
        let generation = copy.generation;
        let link = link_of(&copy)?;
        let lineage = copy.lineage.clone();
        let is_locked = copy.is_locked;
        let download: Download<'_> = Box::new(move |file: &mut File| {
            self.archive.borrow_mut().write_copy(&copy, file).map_err(io::Error::other)
        });
        Ok(StoreEntry { generation, link, lineage, download: (!is_locked).then_some(download) })
    }
}

impl CopyStore for StoredCopies {
    fn list(&self, cluster: &str) -> io::Result<StoreListing<'_>> {
        let list =
            |selection| self.archive.borrow().copies(cluster, selection).map_err(io::Error::other);
        let newest = || list(Selection::default())?.copies.iter().map(link_of).collect();

        let found = list(self.selection)?;
        let left_out = self.is_rollback.then(newest);
        Ok(StoreListing {
            entries: found
                .copies
                .into_iter()
                .map(|it| self.entry(it))
                .collect::<io::Result<_>>()?,
            damage: found.damage.iter().map(ToString::to_string).collect(),
            left_out: Option::<io::Result<_>>::transpose(left_out)?,
        })
    }
}
