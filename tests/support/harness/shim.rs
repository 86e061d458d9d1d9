//! Builds and controls `shim.c`, which injects faults into an unmodified program: failing fsync, a read-only disk,
//! unresponsive DNS, a shifted wall clock and system suspend.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

/// A shim for one daemon at a time.
#[derive(Debug)]
pub struct Shim {
    library: String,
    control_path: String,
    control: File,
}

impl Shim {
    /// Builds the library into a directory.
    ///
    /// # Errors
    /// If compilation fails or the directory is not writable.
    pub fn build(directory: &Path) -> io::Result<Self> {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("support/harness/shim.c");
        let library = directory.join("shim.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror", "-o"]);
        let built = compiler.arg(&library).arg(source).output()?;
        if !built.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&built.stderr).into_owned()));
        }
        let control_path = directory.join("shim.control");
        let mut options = OpenOptions::new();
        let control = options.create(true).truncate(true).write(true).open(&control_path)?;
        control.write_all_at(&[0; 24], 0)?;
        let [library, control_path] =
            [library, control_path].map(|path| path.display().to_string());
        Ok(Self { library, control_path, control })
    }

    /// Returns the environment that loads it.
    #[must_use]
    pub fn environment(&self) -> [(&str, &str); 2] {
        [("LD_PRELOAD", &self.library), ("CASEMATE_SHIM", &self.control_path)]
    }

    /// Makes every fsync fail, or work again.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn fail_syncs(&self, failing: bool) -> io::Result<()> {
        self.control.write_all_at(&[u8::from(failing)], 0)
    }

    /// Makes every write to a file fail as on a read-only disk, or work again.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn make_read_only(&self, read_only: bool) -> io::Result<()> {
        self.control.write_all_at(&[u8::from(read_only)], 1)
    }

    /// Makes every DNS lookup hang.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn silence_name_servers(&self) -> io::Result<()> {
        self.control.write_all_at(&[1], 2)
    }

    /// Offsets the process's wall clock from the real time.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn move_clock(&self, seconds: i64) -> io::Result<()> {
        self.control.write_all_at(&seconds.to_ne_bytes(), 8)
    }

    /// Simulates a suspend: the wall clock and `CLOCK_BOOTTIME` advance, and `CLOCK_MONOTONIC` does not.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn simulate_suspend(&self, seconds: i64) -> io::Result<()> {
        self.control.write_all_at(&seconds.to_ne_bytes(), 16)
    }
}
