//! Writes objects to a store that is a local directory.
//!
//! The store's own directory is never created. If it is missing, its file system is probably not
//! mounted, and backups in a new directory would end up on the wrong disk.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore as _, PutMode, Result};

fn failed(source: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Generic { store: "directory", source: Box::new(source) }
}

pub(super) fn objects(directory: &std::path::Path) -> Result<PrefixStore<LocalFileSystem>> {
    let files = LocalFileSystem::new().with_fsync(true);
    Ok(PrefixStore::new(files, Path::from_absolute_path(directory)?))
}

/// The store's directory, held open and addressed through `/proc/self/fd`.
///
/// A write creates every missing directory of its path. With the ordinary path, it could create a
/// new, empty store in the place of one that was unmounted a moment ago. With this path it cannot.
struct OpenDirectory {
    path: PathBuf,
    _descriptor: File,
}

impl OpenDirectory {
    fn open(directory: &std::path::Path) -> Result<Self> {
        let descriptor = File::open(directory).map_err(failed)?;
        let opened = descriptor.metadata().map_err(failed)?;
        let link = PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()));
        // Without `/proc`, a write would create this path as ordinary directories.
        if !link.metadata().is_ok_and(|it| (it.dev(), it.ino()) == (opened.dev(), opened.ino())) {
            return Err(failed(std::io::Error::other("a directory store needs /proc mounted")));
        }
        Ok(Self { path: link, _descriptor: descriptor })
    }

    async fn create(self, name: Path, bytes: Bytes) -> Result<()> {
        objects(&self.path)?.put_opts(&name, bytes.into(), PutMode::Create.into()).await?;
        drop(self);
        Ok(())
    }
}

/// Creates the object `name` in the store at `directory`. Fails if the name is taken.
pub(super) async fn create(directory: PathBuf, name: Path, bytes: Bytes) -> Result<()> {
    let open = tokio::task::spawn_blocking(move || OpenDirectory::open(&directory));
    let directory = open.await.map_err(failed)??;
    // A write continues even after the caller's timeout. It runs in a task of its own, which keeps
    // the descriptor open until the write ends.
    tokio::spawn(directory.create(name, bytes)).await.map_err(failed)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_store_that_goes_away_during_a_write_is_not_created_again() {
        let parent = tempfile::tempdir().unwrap();
        let [store, away] = ["store", "away"].map(|name| parent.path().join(name));
        std::fs::create_dir(&store).unwrap();
        let open = OpenDirectory::open(&store).unwrap();
        std::fs::rename(&store, &away).unwrap();
        open.create("a/b".into(), "first".into()).await.unwrap();
        assert!(create(store.clone(), "a/c".into(), "second".into()).await.is_err());
        assert!(!store.exists());
        assert_eq!(std::fs::read(away.join("a/b")).unwrap(), b"first");
    }
}
