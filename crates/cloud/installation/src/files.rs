//! Helpers for the files that commands write, including pid files.

use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::path::Path;

pub use casemate_service::files::{PRIVATE, PUBLIC, append, write};
use nix::unistd::Pid;

use crate::error::{Context as _, Exit, Result};

/// Locks a pid file and writes this process's id to it. The lock lasts as long as the returned file
/// is open, so a stale id is never trusted.
///
/// If another process holds the lock, the error includes `remedy` as advice.
pub fn hold_pid_file(path: &Path, remedy: &str) -> Result<File> {
    let mut file = append(path, PUBLIC)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let holder = pid_file_holder(path).map(|pid| format!("process {pid}"));
            let holder = holder.as_deref().unwrap_or("another process");
            return Err(Exit::InUse.because(format!("{holder} holds {}: {remedy}", path.display())));
        }
        Err(TryLockError::Error(error)) => {
            return Err(error).context(format!("cannot lock {}", path.display())).exit(Exit::InUse);
        }
    }

    file.set_len(0)?;
    file.write_all(std::process::id().to_string().as_bytes())?;
    Ok(file)
}

/// Returns the process that holds the lock on a pid file, if any does.
pub fn pid_file_holder(path: &Path) -> Option<Pid> {
    let file = File::open(path).ok()?;
    let held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let pid = io::read_to_string(file).ok()?.parse().ok()?;
    (held && pid > 1).then(|| Pid::from_raw(pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_run_is_told_who_holds_the_lock_and_what_to_do() {
        let path = std::env::temp_dir().join(format!("casemate-pid-{}", std::process::id()));
        let _first = hold_pid_file(&path, "").unwrap();
        let second = hold_pid_file(&path, "wait").unwrap_err();
        std::fs::remove_file(&path).unwrap();
        let expected = format!("process {} holds {}: wait", std::process::id(), path.display());
        assert_eq!(second.to_string(), expected);
        assert!(matches!(Exit::of(&second), Exit::InUse));
    }
}
