//! Writes the files of administrative commands.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use casemate_keyfile::PendingFile;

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

/// Replaces the content of a file, keeping its owner, its permissions and links to its name.
pub(super) fn replace(path: &Path, content: &[u8]) -> Result<(), AdminError> {
    let write = || {
        let metadata = path.metadata()?;
        let new = PendingFile::create(&path.canonicalize()?, 0o600)?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt as _, fchown};
            fchown(new.file(), Some(metadata.uid()), Some(metadata.gid()))?;
        }
        new.file().set_permissions(metadata.permissions())?;
        new.commit(content)
    };
    write().map_err(AdminError::io(path))
}

/// Saves `source`, whose errors may wrap an [`AdminError`], for the owner alone. Returns its length.
pub(super) fn save<R: io::Read>(
    path: &Path,
    source: impl FnOnce() -> Result<R, AdminError>,
) -> Result<u64, AdminError> {
    let named = AdminError::io(path);
    let mut file = PendingFile::create(path, 0o600).map_err(&named)?;
    let copied = io::copy(&mut source()?, &mut file);
    let length = copied.map_err(|error| error.downcast().unwrap_or_else(&named))?;
    file.commit(&[]).map(|()| length).map_err(&named)
}
