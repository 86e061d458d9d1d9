//! Replaces a file atomically.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::error::AdminError;

/// Options for writing a file that, on Unix, is created with the given permissions.
pub(super) fn with_mode(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    #[cfg(not(unix))]
    let _ = mode;
    options
}

/// A file that has a temporary name until it is committed, and is removed if it never is.
pub(super) struct PendingFile {
    path: PathBuf,
    temporary: PathBuf,
    file: File,
}

impl PendingFile {
    /// Starts a file that only its owner can read.
    pub(super) fn create(path: &Path) -> Result<Self, AdminError> {
        let temporary = path.with_added_extension("unfinished");
        let file = with_mode(0o600).create(true).truncate(true).open(&temporary);
        let file = file.map_err(AdminError::io(&temporary))?;
        Ok(Self { path: path.to_owned(), temporary, file })
    }

    /// Replaces the content of a file, keeping its owner, its permissions and links to its name.
    pub(super) fn replace(path: &Path, content: &[u8]) -> Result<(), AdminError> {
        let named = AdminError::io(path);
        let metadata = path.metadata().map_err(&named)?;
        let mut new = Self::create(&path.canonicalize().map_err(&named)?)?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt as _, fchown};
            fchown(&new.file, Some(metadata.uid()), Some(metadata.gid())).map_err(&named)?;
        }
        new.file.set_permissions(metadata.permissions()).map_err(&named)?;
        new.write(content)?;
        new.commit()
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), AdminError> {
        self.file.write_all(bytes).map_err(AdminError::io(&self.temporary))
    }

    /// Appends everything from `source`, whose errors may wrap an [`AdminError`].
    pub(super) fn copy(&mut self, source: &mut impl io::Read) -> Result<u64, AdminError> {
        let copied = io::copy(source, &mut self.file);
        copied.map_err(|error| error.downcast().unwrap_or_else(AdminError::io(&self.temporary)))
    }

    /// Makes the file durable under its final name.
    pub(super) fn commit(self) -> Result<(), AdminError> {
        self.rename().map_err(AdminError::io(&self.path))
    }

    fn rename(&self) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::rename(&self.temporary, &self.path)?;
        if cfg!(unix) {
            File::open(self.path.with_file_name("."))?.sync_all()?;
        }
        Ok(())
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        let _removed = std::fs::remove_file(&self.temporary).is_ok();
    }
}
