//! CPU quotas, by which HSMs on one machine stand for HSMs with processors of their own.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::process::Pids;

/// The kernel's default period.
const PERIOD_MICROS: u32 = 100_000;
const VERSION_1: &str = "/sys/fs/cgroup/cpu";
const VERSION_2: &str = "/sys/fs/cgroup";

/// A cgroup that holds one HSM until it is dropped.
pub(crate) struct Quota {
    directory: PathBuf,
    pids: Pids,
}

impl Quota {
    pub(crate) fn new(pids: Pids) -> Result<Self, Error> {
        let root = Path::new(if Path::new(VERSION_1).exists() { VERSION_1 } else { VERSION_2 });
        let directory = root.join(format!("casemate-bench-{}", pids.0.first().unwrap_or(&0)));
        fs::create_dir(&directory)
            .map_err(Error::io("cannot create a cgroup, which needs root"))?;
        let quota = Self { directory, pids };
        quota.move_to(&quota.directory)?;
        Ok(quota)
    }

    /// Limits the HSM to this share of one core.
    pub(crate) fn set(&self, percent: u32) -> Result<(), Error> {
        let file =
            if self.directory.starts_with(VERSION_1) { "cpu.cfs_quota_us" } else { "cpu.max" };
        write(&self.directory.join(file), &(PERIOD_MICROS / 100 * percent))
    }

    fn move_to(&self, cgroup: &Path) -> Result<(), Error> {
        self.pids.0.iter().try_for_each(|pid| write(&cgroup.join("cgroup.procs"), pid))
    }
}

fn write(path: &Path, value: &impl ToString) -> Result<(), Error> {
    fs::write(path, value.to_string()).map_err(Error::io(path.display().to_string()))
}

impl Drop for Quota {
    fn drop(&mut self) {
        let remove =
            |()| fs::remove_dir(&self.directory).map_err(Error::io("cannot remove a cgroup"));
        if let Err(error) = self.move_to(&self.directory.join("..")).and_then(remove) {
            eprintln!("{error}");
        }
    }
}
