//! A *scratch installation*: a temporary installation on the loopback network, which is removed
//! when its command ends.
//!
//! A drill restores into one. A merge uses one to open a cluster's backup and copy keys out of it.

use std::fs::{self, DirBuilder, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use casemate_aws_wire::ids;
use casemate_control_plane::driver::{self, ProcessDriver};
use casemate_iam::Activity;
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::scratch_directories::{CONFIG, merge_prefix};
use casemate_installation::service_user::{scratch_group, with_operators_files};
use casemate_installation::{Backend, files, pool_key};
use ipnet::Ipv4Net;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Gid;

use crate::isolation;

const LOG_TARGET: &str = "casemate_cloud::recovery::scratch";

pub(crate) struct Settings<'a> {
    /// The path of `cloud.toml`. If that names a pool key, the scratch installation is isolated.
    pub(crate) production: &'a Path,
    /// The path of the scratch directory, to which a random suffix is added.
    pub(crate) prefix: &'a Path,
    /// The subdirectory for the installation's state. [`Scratch::use_once`] empties it.
    pub(crate) state: &'a str,
    pub(crate) network: Ipv4Net,
    pub(crate) program: Option<&'a Path>,
    /// The credentials file to use. If it is `None`, the caller must provide credentials later.
    pub(crate) credentials: Option<&'a Path>,
}

pub(crate) struct Scratch {
    pub(crate) directory: PathBuf,
}

/// Chooses a loopback network outside `production`. It is random, so that two merges on one machine
/// do not use the same addresses.
fn scratch_network(production: Ipv4Net) -> Result<Ipv4Net> {
    let mut random = [0; 2];
    casemate_crypto::random::fill(&mut random);
    let second =
        if production.contains(&Ipv4Addr::new(127, 254, random[0], random[1])) { 253 } else { 254 };
    Ok(Ipv4Net::new(Ipv4Addr::new(127, second, random[0], random[1]), 26)?.trunc())
}

impl Scratch {
    /// Like [`Self::with`], for clones of a running installation's service clusters.
    pub(crate) fn beside<T>(config: &Config, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let settings = Settings {
            production: &config.file,
            prefix: &merge_prefix(&config.hsms.directory, scratch_group().is_some()),
            state: "clone",
            network: scratch_network(config.hsms.network)?,
            program: config.hsms.program.as_deref(),
            credentials: Some(&config.hsms.credentials_file()),
        };
        Self::with(&settings, work)
    }

    /// Creates a scratch installation, and runs `work`. The installation is removed afterwards, or
    /// when one of the [`signals`] arrives.
    pub(crate) fn with<T>(
        settings: &Settings<'_>,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let mut hsms = toml::Table::new();
        hsms.insert("directory".into(), settings.state.into());
        hsms.insert("network".into(), settings.network.to_string().into());
        hsms.insert("service_hsms".into(), 1.into());
        for (key, path) in [("program", settings.program), ("credentials", settings.credentials)] {
            hsms.extend(path.map(|path| (key.into(), path.display().to_string().into())));
        }

        let mut directory = std::path::absolute(settings.prefix)?;
        directory.as_mut_os_string().push(ids::hex("-", 8));
        if pool_key::is_configured(settings.production) {
            isolation::check_caller(settings.production)?;
            directory = isolation::create(&directory)?;
        } else {
            with_operators_files(|| {
                DirBuilder::new().mode(0o700).create(&directory).context(directory.display())
            })?;
        }

        // The lock tells other processes that the directory's command is still running.
        let lock = File::open(&directory)?;
        lock.lock()?;

        fs::create_dir_all(directory.join(settings.state))?;
        let text = format!("listen = \"127.0.0.1:0\"\n[hsms]\n{hsms}");
        files::write(&directory.join(CONFIG), files::PRIVATE, &text)?;

        remove_on_signal(&directory)?;
        let scratch = Self { directory };
        let result = work(&scratch);
        let removed = remove(&scratch.directory);
        result.and_then(|value| removed.map(|()| value))
    }

    pub(crate) fn config(&self) -> Result<Config> {
        Config::load(&self.directory.join(CONFIG))
    }

    /// Opens the installation for `work`, and leaves it empty again.
    pub(crate) fn use_once<T>(&self, work: impl FnOnce(&Backend) -> Result<T>) -> Result<T> {
        let result = unrecorded(|| work(&Backend::open(&self.directory.join(CONFIG))?));
        let config = self.config()?;
        destroy_daemons(&config)?;
        fs::remove_dir_all(&config.hsms.directory)?;
        fs::create_dir(&config.hsms.directory)?;
        result
    }
}

/// Keeps the events of `work` out of the real installation's log, and marks its warnings.
pub(crate) fn unrecorded<T>(work: impl FnOnce() -> T) -> T {
    tracing::warn_span!(target: LOG_TARGET, "scratch installation")
        .in_scope(|| Activity::unrecorded(work))
}

/// The signals that remove a scratch installation. The process must block them before it starts any
/// thread, so that only the thread that waits for them receives them.
pub fn signals() -> SigSet {
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP])
}

/// Starts a thread that waits for a signal, and then replaces this process with the command that
/// removes `directory`. That ends all other threads, so none can start a daemon during the removal.
fn remove_on_signal(directory: &Path) -> Result<()> {
    let mut removal = Command::new(std::env::current_exe()?);
    removal.args(["backup", "remove-drill", "--interrupted"]).arg(directory);
    removal.gid(Gid::current().as_raw());
    std::thread::spawn(move || {
        if signals().wait().is_ok() {
            tracing::error!(target: LOG_TARGET, error = %removal.exec(), "cannot remove the scratch HSMs");
        }
    });
    Ok(())
}

fn destroy_daemons(config: &Config) -> Result<()> {
    if config.hsms.directory.join("instances").exists() {
        driver::destroy_all(&ProcessDriver::new(&config.hsms)?)?;
    }
    Ok(())
}

/// Destroys a scratch installation's HSMs and files.
pub fn remove(directory: &Path) -> Result<()> {
    destroy_daemons(
        &Config::load(&directory.join(CONFIG)).context("this is no drill's directory")?,
    )?;
    isolation::remove(directory)
}
