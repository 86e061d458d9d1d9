//! Files that the commands write.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use casemate_keyfile::PendingFile;
use nix::unistd::Pid;

use crate::error::{Context as _, Exit, Result};

pub(crate) const PRIVATE: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

/// Opens a file for appending, and creates it and its directory if necessary.
pub(crate) fn append(path: &Path, mode: u32) -> Result<File> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    let open = |()| File::options().create(true).append(true).mode(mode).open(path);
    directory.and_then(open).context(path.display())
}

/// Replaces a file atomically.
pub(crate) fn write(path: &Path, mode: u32, content: &(impl AsRef<[u8]> + ?Sized)) -> Result<()> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    let file = directory.and_then(|()| PendingFile::create(path, mode));
    file.and_then(|file| file.commit(content.as_ref())).context(path.display())
}

/// Writes this process's id. The file is locked while it is open, so a stale id is never trusted.
pub(crate) fn hold_pid_file(path: &Path) -> Result<File> {
    let mut file = append(path, PUBLIC)?;
    file.try_lock()
        .context(format!("another process holds {}", path.display()))
        .exit(Exit::InUse)?;
    file.set_len(0)?;
    file.write_all(std::process::id().to_string().as_bytes())?;
    Ok(file)
}

/// The process that holds a pid file, if any does.
pub(crate) fn pid_file_holder(path: &Path) -> Option<Pid> {
    let file = File::open(path).ok()?;
    let held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let pid = io::read_to_string(file).ok()?.parse().ok()?;
    (held && pid > 1).then(|| Pid::from_raw(pid))
}
