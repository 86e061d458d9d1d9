//! The backup store as a source of copies. The caller reads the store.

use std::fs::File;
use std::io;
use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::backup_chain::Link;

use super::choice::{Candidate, Catalog, CopySource, choose};
use crate::backups::lineage::{Fork, Position};

/// Writes a copy into an empty file. `false` means that an object proved corrupt, and that another
/// listing will say so.
pub type Download<'a> = Box<dyn Fn(&mut File) -> io::Result<bool> + 'a>;

/// The newest copy of a cluster in one generation of the store.
pub struct StoreEntry<'a> {
    /// The generation.
    pub generation: u64,
    /// Its last link.
    pub link: Link,
    /// What [`super::Histories::lineage`] returned for its chain.
    pub lineage: Option<String>,
    /// `None` if no key at hand decrypts it.
    pub download: Option<Download<'a>>,
}

/// What the store holds of one cluster.
#[derive(Default)]
pub struct StoreListing<'a> {
    /// The newest generation first.
    pub entries: Vec<StoreEntry<'a>>,
    /// Describes the unusable objects that follow the first entry.
    pub damage: Vec<String>,
    /// If the operator asked for an earlier state: the last links of the newest copies.
    pub left_out: Option<Vec<Link>>,
}

/// Reads an installation's backup store. The methods block.
pub trait CopyStore {
    /// Fails if the store cannot be read, which must not be taken for an empty store.
    fn list(&self, cluster: &str) -> io::Result<StoreListing<'_>>;
}

/// Opens the store for one choice.
pub type StoreOpener = Box<dyn Fn() -> io::Result<Box<dyn CopyStore>> + Send + Sync>;

pub(super) fn time_of(link: &Link) -> UnixMillis {
    i64::try_from(link.time_ms()).map_or(UnixMillis::MAX, UnixMillis)
}

impl StoreListing<'_> {
    /// Appends a candidate for each entry.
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

/// Writes the store's best copy of a cluster to `path`, without a database. Returns its time and
/// what is known to be missing from it, or `None` if there is no copy.
pub fn extract_copy(
    store: &dyn CopyStore,
    cluster: &str,
    path: &Path,
) -> io::Result<Option<(UnixMillis, Vec<String>)>> {
    loop {
        let listing = store.list(cluster)?;
        let mut catalog = Catalog::default();
        listing.add_to(&mut catalog);

        // Only the database knows which of the older histories were given up on purpose.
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
