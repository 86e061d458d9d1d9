//! Replaces a file atomically and durably.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A file that has a temporary name until it is committed, and is removed if it never is.
#[derive(Debug)]
pub struct PendingFile {
    path: PathBuf,
    temporary: PathBuf,
    file: File,
}

impl PendingFile {
    /// Starts the next content of `path`. On Unix it is created with `mode`, less the umask.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        Self::create_as(path.with_added_extension("unfinished"), path, mode)
    }

    /// Like [`PendingFile::create`], with a chosen temporary name in the directory of `path`.
    ///
    /// If writers take turns with one name, each removes what a crash left of the one before.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create_as(temporary: PathBuf, path: &Path, mode: u32) -> io::Result<Self> {
        // Never write through a leftover: another user could have made it a link.
        if temporary.symlink_metadata().is_ok() {
            fs::remove_file(&temporary)?;
        }
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        #[cfg(not(unix))]
        let _ = mode;
        let file = options.write(true).create_new(true).open(&temporary)?;
        Ok(Self { path: path.to_owned(), temporary, file })
    }

    /// The temporary file, for setting its owner or permissions.
    #[must_use]
    pub const fn file(&self) -> &File {
        &self.file
    }

    /// Writes the rest of the content, and makes the file durable under its final name.
    ///
    /// # Errors
    /// Any I/O error. The path then has either its old content or the new one.
    pub fn commit(mut self, rest: &[u8]) -> io::Result<()> {
        self.file.write_all(rest)?;
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.path)?;
        if cfg!(unix) {
            File::open(self.path.with_file_name("."))?.sync_all()?;
        }
        Ok(())
    }
}

impl Write for PendingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        let _removed = fs::remove_file(&self.temporary).is_ok();
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_replaces_the_file_and_a_leftover_link_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let [path, other] = ["file", "other"].map(|name| directory.path().join(name));
        fs::write(&path, "old").unwrap();
        fs::write(&other, "other").unwrap();

        PendingFile::create(&path, 0o600).unwrap().write_all(b"abandoned").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);

        std::os::unix::fs::symlink(&other, path.with_added_extension("unfinished")).unwrap();
        PendingFile::create(&path, 0o600).unwrap().commit(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read(&other).unwrap(), b"other");
    }

    #[test]
    fn a_shared_temporary_name_removes_the_leftover_of_another_file() {
        let directory = tempfile::tempdir().unwrap();
        let [path, shared] = ["file", "shared"].map(|name| directory.path().join(name));
        fs::write(&shared, "what a crash left").unwrap();

        PendingFile::create_as(shared, &path, 0o600).unwrap().commit(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
