//! Configuration files, and the files that commands write.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use casemate_keyfile::PendingFile;
use serde::de::DeserializeOwned;

use crate::{Context as _, Error, Result};

/// The mode of a file that only its owner reads.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that everyone reads.
pub const PUBLIC: u32 = 0o644;

/// Reads a TOML file.
pub fn parse<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = casemate_keyfile::read_text(path)?;
    casemate_config::parse(&text).context(path.display())
}

/// Adds the keys of the configuration at `path` that name what the error is about.
#[must_use]
pub fn with_keys(error: Error, path: &Path) -> Error {
    // A pipe cannot be read again.
    match path.is_file().then(|| casemate_keyfile::read_text(path)) {
        Some(Ok(text)) => {
            crate::reword(error, |it| casemate_config::with_keys(&it.to_string(), &text))
        }
        _ => error,
    }
}

/// Opens a file for appending, and creates it and its directory if necessary.
pub fn append(path: &Path, mode: u32) -> Result<File> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    let open = |()| File::options().create(true).append(true).mode(mode).open(path);
    directory.and_then(open).context(path.display())
}

/// Replaces a file atomically.
pub fn write(path: &Path, mode: u32, content: &(impl AsRef<[u8]> + ?Sized)) -> Result<()> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    let file = directory.and_then(|()| PendingFile::create(path, mode));
    file.and_then(|file| file.commit(content.as_ref())).context(path.display())
}
