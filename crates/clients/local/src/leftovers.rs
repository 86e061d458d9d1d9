//! Finds servers that still run although their directory was deleted.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::error::{Error, at};

const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(10);

/// The argument of `--config` in a process's command line.
pub(crate) fn config_of(pid: i32) -> Option<PathBuf> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let config = line.split(|byte| *byte == 0).skip_while(|word| *word != b"--config").nth(1)?;
    Some(OsString::from_vec(config.to_vec()).into())
}

/// The number of PID namespaces in which a process has an id. Unlike the process's root directory,
/// every user can read this.
fn namespace_depth(process: &str) -> Option<usize> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_whitespace().count())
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
        && config.try_exists().is_ok_and(|exists| !exists)
        && namespace_depth(&pid.to_string()) == namespace_depth("self")
        && !Path::new(&as_it_sees_it).try_exists().unwrap_or(false)
}

/// The ids of the HSMs and front ends that run from a deleted configuration file under
/// `directory`, which must be absolute. They still hold their ports and keys.
#[must_use]
pub fn leftovers(directory: &Path) -> Vec<i32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| is_left_over(*pid, directory)).collect()
}

/// Shuts the [`leftovers`] down, and kills those that are still running after 15 seconds.
///
/// # Errors
/// If one cannot be signaled, or does not end.
pub fn stop_leftovers(directory: &Path) -> Result<(), Error> {
    let mut left = leftovers(directory);
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        for &pid in &left {
            match kill(Pid::from_raw(pid), signal) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => {
                    return Err(Error::Daemon(format!(
                        "process {pid} cannot be signaled: {error}"
                    )));
                }
            }
        }

        let start = Instant::now();
        while !left.is_empty() && start.elapsed() < STOP_TIMEOUT {
            std::thread::sleep(POLL);
            left.retain(|pid| is_left_over(*pid, directory));
        }
    }
    left.first()
        .map_or(Ok(()), |pid| Err(Error::Daemon(format!("process {pid} did not stop in time"))))
}

/// Checks that no HSM or front end runs from a deleted configuration file under `directory`.
///
/// # Errors
/// If one does. The message names the processes, which still hold their ports and keys.
pub fn ensure_no_leftovers(directory: &Path) -> Result<(), Error> {
    let directory = std::path::absolute(directory).map_err(at(directory))?;
    let left = Vec::from_iter(leftovers(&directory).iter().map(ToString::to_string));
    if left.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "{} was deleted while its servers were running: stop them with `kill {}`",
        directory.display(),
        left.join(" ")
    )))
}
