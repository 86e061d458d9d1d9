//! Finds servers that still run although their directory was deleted.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use crate::error::{Error, at};

/// The argument of `--config` in a process's command line.
pub(crate) fn config_of(pid: i32) -> Option<PathBuf> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let config = line.split(|byte| *byte == 0).skip_while(|word| *word != b"--config").nth(1)?;
    Some(OsString::from_vec(config.to_vec()).into())
}

fn is_left_over(pid: i32, directory: &Path) -> bool {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let Some(config) = config_of(pid).filter(|config| config.starts_with(directory)) else {
        return false;
    };
    // A process in a container sees other files under the same path.
    let mut as_it_sees_it = OsString::from(format!("/proc/{pid}/root"));
    as_it_sees_it.push(&config);
    name.starts_with("casemate-")
        && !config.exists()
        && !Path::new(&as_it_sees_it).try_exists().unwrap_or(false)
}

/// Checks that no HSM or front end runs from a deleted configuration file under `directory`.
///
/// # Errors
/// If one does. The message names the processes, which still hold their ports and keys.
pub fn ensure_no_leftovers(directory: &Path) -> Result<(), Error> {
    let directory = std::path::absolute(directory).map_err(at(directory))?;
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let left: Vec<_> =
        pids.filter(|pid| is_left_over(*pid, &directory)).map(|pid| pid.to_string()).collect();
    if left.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "{} was deleted while its servers were running: stop them with `kill {}`",
        directory.display(),
        left.join(" ")
    )))
}
