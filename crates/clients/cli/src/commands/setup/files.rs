//! Writes setup's files atomically and durably.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use casemate_crypto::Secret;
use casemate_keyfile::PendingFile;
use zeroize::Zeroizing;

use crate::error::{Result, file_error};

pub(super) const PUBLIC: u32 = 0o644;
pub(super) const SECRET: u32 = 0o600;

/// Creates a directory with exactly this mode, unless it exists.
pub(super) fn create_directory(path: &Path, mode: u32) -> Result {
    if path.is_dir() {
        return Ok(());
    }
    let created = DirBuilder::new().recursive(true).mode(mode).create(path);
    created
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(|cause| file_error(path, cause))
}

/// Writes a file with exactly this mode, whatever the umask: services read some as other users.
pub(super) fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result {
    let write = || {
        let file = PendingFile::create(path, mode)?;
        file.file().set_permissions(Permissions::from_mode(mode))?;
        file.commit(content.as_ref())
    };
    write().map_err(|cause| file_error(path, cause))
}

/// 256 random bits in hexadecimal.
pub(super) fn random_secret() -> Zeroizing<String> {
    hex::encode(Secret::random(32).expose()).into()
}
