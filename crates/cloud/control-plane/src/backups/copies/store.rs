//! The interface through which the backup store serves as a source of copies. This crate does not
//! read the store itself: the caller implements [`CopyStore`].

use std::fs::File;
use std::io;
use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::backup_chain::Link;

use super::choice::{Candidate, Catalog, CopySource, choose};
use crate::backups::lineage::{Fork, Position};

/// Writes a copy into an empty file.
///
/// Returns `false` if a stored object turned out to be corrupt. The caller then lists the store
/// again, and the new listing reports the damage.
pub type Download<'a> = Box<dyn Fn(&mut File) -> io::Result<bool> + 'a>;

/// The newest copy of a cluster in one generation of the store.
pub struct StoreEntry<'a> {
    /// The number of the store's generation that holds the copy.
    pub generation: u64,
    /// The copy's last link.
    pub link: Link,
    /// The text from [`super::Histories::lineage`] that was stored with the copy's chain.
    pub lineage: Option<String>,
    /// Downloads the copy. `None` if no available key decrypts it.
    pub download: Option<Download<'a>>,
}

/// The copies of one cluster in the store.
#[derive(Default)]
pub struct StoreListing<'a> {
    /// One entry for each generation that has a copy, newest first.
    pub entries: Vec<StoreEntry<'a>>,
    /// A description of each unusable object that was written after the first entry.
    pub damage: Vec<String>,
    /// Set if the operator asked for an earlier state. It holds the last links of the newest
    /// copies, which the restore leaves out.
    pub left_out: Option<Vec<Link>>,
}

/// Reads an installation's backup store. The methods block.
pub trait CopyStore {
    /// Lists a cluster's copies. A store that cannot be read must yield an error, never an empty
    /// listing.
    fn list(&self, cluster: &str) -> io::Result<StoreListing<'_>>;
}

/// Opens the store. It is called again for each choice of a copy.
pub type StoreOpener = Box<dyn Fn() -> io::Result<Box<dyn CopyStore>> + Send + Sync>;

pub(super) fn time_of(link: &Link) -> UnixMillis {
    i64::try_from(link.time_ms()).map_or(UnixMillis::MAX, UnixMillis)
}

impl StoreListing<'_> {
    /// Adds a candidate for each entry to `catalog`, together with the entries' lineage.
    pub(super) fn add_to(&self, catalog: &mut Catalog) {
        for StoreEntry { generation, link, lineage, download } in &self.entries {
            let forks = lineage.as_ref().and_then(|it| serde_json::from_str::<Vec<Fork>>(it).ok());
            forks.into_iter().flatten().for_each(|fork| catalog.lineage.add(fork));

            let locked = "it is encrypted for a recovery key that is not at hand";
            catalog.candidates.push(Candidate {
                source: CopySource::Store,
                name: format!("generation {generation} of the backup store"),
                position: Position::of(link),
                time: time_of(link),
                defect: download.is_none().then(|| locked.into()),
            });
        }
        catalog.unread.extend(self.damage.iter().map(|it| format!("in the backup store, {it}")));
    }

    pub(super) fn left_out(&self) -> Vec<Position> {
        self.left_out.iter().flatten().map(Position::of).collect()
    }
}

/// Writes the store's best copy of a cluster to `path`, without using a database.
///
/// Returns the copy's time and the writes that are known to be missing from it, or `None` if there
/// is no usable copy.
pub fn extract_copy(
    store: &dyn CopyStore,
    cluster: &str,
    path: &Path,
) -> io::Result<Option<(UnixMillis, Vec<String>)>> {
    loop {
        let listing = store.list(cluster)?;
        let mut catalog = Catalog::default();
        listing.add_to(&mut catalog);

        // Only the database knows which older histories were given up on purpose. So if the newest
        // copy comes from a recorded restore, treat all other incarnations as given up.
        let newest = catalog.candidates.first().map(|it| it.position.clone());
        if let Some(newest) = newest.filter(|it| catalog.lineage.parent(&it.incarnation).is_some())
        {
            let older = catalog.candidates.iter().map(|it| &it.position);
            catalog
                .lineage
                .abandon(&newest, older.filter(|it| it.incarnation != newest.incarnation));
        }

        let Some(choice) = choose(&catalog) else { return Ok(None) };
        let Some(download) = &listing.entries[choice.candidate].download else { return Ok(None) };

        let mut file = crate::files::temporary(path.parent().unwrap_or(path))?;
        if download(&mut file)? {
            io::Seek::rewind(&mut file)?;
            crate::files::write_from(path, crate::files::PRIVATE, file)?;
            return Ok(Some((choice.time, choice.losses)));
        }
    }
}
