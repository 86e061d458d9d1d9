//! A machine's TPM 2.0, as a process (swtpm), for the programs that an operator uses on it.
#![expect(clippy::unwrap_used, clippy::panic, reason = "what a test cannot do fails it")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use crate::waiting::until;

/// A TPM that was just switched on: its registers are empty. What it keeps for ever lies in its directory.
#[derive(Debug)]
pub struct Tpm {
    directory: PathBuf,
    process: Child,
}

impl Tpm {
    /// Switches it on; in an empty directory it is a new one.
    ///
    /// # Panics
    /// If swtpm does not start.
    #[must_use]
    pub fn start(directory: &Path) -> Self {
        let state = directory.join("state");
        fs::create_dir_all(&state).unwrap();
        let sockets = [directory.join("tpm.sock"), directory.join("tpm.sock.ctrl")];
        let [server, control] = sockets.each_ref().map(|path| {
            // Of the last start.
            drop(fs::remove_file(path));
            format!("type=unixio,path={}", path.display())
        });
        let process = Command::new("swtpm")
            .args(["socket", "--tpm2", "--flags", "startup-clear"])
            .args(["--server", &server, "--ctrl", &control])
            .args(["--tpmstate", &format!("dir={}", state.display())])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        until("the TPM", || sockets.iter().all(|path| path.exists()).then_some(()));
        Self { directory: directory.to_owned(), process }
    }

    /// Switches the machine off in good order, and on again.
    #[must_use]
    pub fn restart(self) -> Self {
        // It counts losses of power, and after a few it opens nothing for a while.
        self.done("tpm2_shutdown", &["--clear"]);
        let directory = self.directory.clone();
        drop(self);
        Self::start(&directory)
    }

    /// The variables by which tpm2-tools and systemd find it.
    #[must_use]
    pub fn environment(&self) -> [(&'static str, String); 2] {
        let device = format!("swtpm:path={}", self.directory.join("tpm.sock").display());
        [("TPM2TOOLS_TCTI", device.clone()), ("SYSTEMD_TPM2_DEVICE", device)]
    }

    /// Runs a program on its machine, in its directory, whatever comes of it.
    ///
    /// # Panics
    /// If there is no such program.
    #[must_use]
    pub fn run(&self, program: &str, arguments: &[&str]) -> Output {
        let start = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments).current_dir(&self.directory).envs(self.environment());
            command.output().unwrap_or_else(|error| panic!("{program}: {error}"))
        };
        let output = start(program, arguments);
        // The kernel would take back what a program leaves in the TPM.
        for kind in ["--transient-object", "--loaded-session"] {
            let _left = start("tpm2_flushcontext", &[kind]);
        }
        output
    }

    /// Runs a program that must succeed, and returns what it wrote.
    ///
    /// # Panics
    /// If it fails.
    pub fn done(&self, program: &str, arguments: &[&str]) -> Vec<u8> {
        let output = self.run(program, arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program} {arguments:?}: {said}");
        output.stdout
    }

    /// Measures something into a register, as firmware and kernel do.
    ///
    /// # Panics
    /// If it cannot.
    pub fn measure(&self, register: u8, digest: [u8; 32]) {
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        self.done("tpm2_pcrextend", &[&format!("{register}:sha256={digest}")]);
    }
}

impl Drop for Tpm {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
