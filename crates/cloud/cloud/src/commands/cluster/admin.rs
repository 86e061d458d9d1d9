//! `cluster admin`: runs `casemate` as a service cluster's admin, so that the operator never sees
//! the admin's password. The command's event records the operator and the arguments.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::service_user::as_root;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde_json::json;

use crate::commands::exec::exit_code;

/// The only command that gets the service clusters' CA key, because it undoes a foreign change. The
/// other commands that need that key would give the cluster's keys away.
const RESTORE_JOIN_POLICY: [&str; 3] = ["cluster", "set-join-policy", "managed"];

#[derive(clap::Args)]
pub(crate) struct Admin {
    /// The service cluster, such as service-1
    cluster: String,
    /// The arguments of `casemate`, such as: user list
    #[arg(last = true, required = true, value_name = "ARGUMENTS")]
    casemate: Vec<OsString>,
}

/// A file that is on no disk, and that this process's children inherit.
struct MemoryFile(File);

impl MemoryFile {
    fn new(content: &str) -> Result<Self> {
        let mut file = File::from(memfd_create("casemate", MFdFlags::empty())?);
        file.write_all(content.as_bytes())?;
        Ok(Self(file))
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

impl Admin {
    pub(super) fn run(self, config_file: &Path) -> Result<ExitCode> {
        // The backend is closed again, so that none of its threads works while this process is root.
        let login =
            Backend::open(config_file)?.installation.service_access.lend_admin(&self.cluster)?;

        let roots = MemoryFile::new(&login.roots)?;
        let config = MemoryFile::new(&format!(
            "[cluster]\nid = {}\naddresses = {}\nca = {}\n",
            json!(login.cluster_id),
            json!(login.addresses),
            json!(roots.path())
        ))?;

        let program = std::env::current_exe()?.with_file_name("casemate");
        let mut command = Command::new(&program);
        command.args(&self.casemate).env("CASEMATE_CONFIG", config.path());
        command.env("CASEMATE_ROLE", "admin").env("CASEMATE_PIN", &*login.pin);

        let signs = self.casemate == RESTORE_JOIN_POLICY;
        let signer = signs.then(|| MemoryFile::new(&login.signer)).transpose()?;
        if let Some(signer) = &signer {
            command.arg("--customer-key").arg(signer.path());
        }

        let mut child = as_root(|| command.spawn().context(program.display()))?;
        Ok(exit_code(child.wait()?))
    }
}
