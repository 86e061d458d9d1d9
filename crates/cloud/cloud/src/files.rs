//! Files that the commands write.

use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::path::Path;

pub(crate) use casemate_service::files::{PRIVATE, PUBLIC, append, write};
use nix::unistd::Pid;

use crate::error::{Context as _, Exit, Result};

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
