//! `drill`: a restore into a scratch installation on the loopback network.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use casemate_aws_wire::ids;
use casemate_control_plane::driver::{self, ProcessDriver};
use casemate_control_plane::model::{Cluster, HsmState};
use casemate_iam::Activity;
use ipnet::Ipv4Net;
use nix::sys::signal::{SigSet, Signal};
use tokio::runtime::Runtime;

use super::source::{Downloaded, Source};
use super::{begin, load, report_metadata, restore_clusters};
use crate::backend::Backend;
use crate::backup::table;
use crate::commands::{ConfigFile, check_keys};
use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::files;

/// Also marks a drill's directory, so that `remove-drill` deletes no other.
const CONFIG: &str = "drill.toml";

#[derive(clap::Args)]
pub(crate) struct Drill {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    source: Source,
    /// Where to create the scratch installation [default: the temporary directory]
    #[arg(long, value_name = "DIRECTORY")]
    scratch: Option<PathBuf>,
    /// Unused loopback addresses for the scratch HSMs
    #[arg(long, value_name = "CIDR", default_value = "127.255.128.0/17")]
    network: Ipv4Net,
}

impl Drill {
    pub(in crate::commands) fn run(self) -> Result<()> {
        let production = Config::load(&self.config.path).ok().map(|config| config.hsms);
        let network = self.network.trunc();
        if !network.addr().is_loopback() || !(16..=26).contains(&network.prefix_len()) {
            return Err("--network must be a /16 to a /26 inside 127.0.0.0/8".into());
        }
        let overlaps = |other: Ipv4Net| other.contains(&network) || network.contains(&other);
        if production.as_ref().is_some_and(|hsms| overlaps(hsms.network)) {
            return Err("--network overlaps `hsms.network`: choose another".into());
        }
        let mut hsms = toml::Table::new();
        hsms.insert("directory".into(), ".".into());
        hsms.insert("network".into(), network.to_string().into());
        hsms.insert("service_hsms".into(), 1.into());
        if let Some(program) = production.and_then(|hsms| hsms.program) {
            hsms.insert("program".into(), program.display().to_string().into());
        }

        let parent = self.scratch.clone().unwrap_or_else(std::env::temp_dir);
        let directory = std::path::absolute(parent)?.join(ids::hex("casemate-drill-", 8));
        DirBuilder::new().mode(0o700).create(&directory).context(directory.display())?;
        let text = format!("listen = \"127.0.0.1:0\"\n[hsms]\n{hsms}");
        files::write(&directory.join(CONFIG), files::PRIVATE, &text)?;
        remove_on_signal(&directory)?;
        println!("Working in {}.", directory.display());
        let scratch = tracing::warn_span!("scratch installation");
        let result = scratch.in_scope(|| Activity::unrecorded(|| self.restore(&directory)));
        let removed = remove(&directory);
        result.and(removed)?;
        println!("The drill passed.");
        Ok(())
    }

    fn restore(&self, directory: &Path) -> Result<()> {
        let (config, runtime) = (Config::load(&directory.join(CONFIG))?, Runtime::new()?);
        let store = table::load(&self.config.path)?;
        let Downloaded { plan, archive, caught_up } =
            self.source.download(store.as_ref(), &runtime, &directory.join("restore"))?;
        let import = begin(&config, &runtime, &plan)?;
        let (backend, _import) = load(config, runtime, import, &plan)?;
        caught_up.accept(&backend.installation)?;
        relocate_clusters(&backend)?;
        let is_whole = report_metadata(&plan);
        let mut shortfall = restore_clusters(&backend, &plan, archive, &self.source)?;
        shortfall.check_keys(&backend)?;
        check_keys::outer_key_notes(&backend)?.iter().for_each(|note| println!("{note}"));
        if shortfall.lost > 0 || !is_whole {
            return Err("the drill failed: see above".into());
        }
        Ok(())
    }
}

/// Leaves each customer's cluster one HSM, at an address of the drill, so that nothing connects to
/// production. They are taken from the end of the network, and the provider's from its start.
fn relocate_clusters(backend: &Backend) -> Result<()> {
    let mut addresses = backend.config.hsms.network.hosts().rev().skip(1);
    for mut cluster in backend.runtime.block_on(backend.database.all::<Cluster>())? {
        cluster.hsms.sort_by_key(|hsm| hsm.state == HsmState::DeleteInProgress);
        cluster.hsms.truncate(1);
        for hsm in &mut cluster.hsms {
            hsm.eni_ip = addresses.next().ok_or("--network is too small")?;
        }
        backend.runtime.block_on(backend.database.put(&cluster))?;
    }
    Ok(())
}

/// They must be blocked before the process has threads.
pub(in crate::commands) fn signals() -> SigSet {
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP])
}

/// Replaces this process, so that no thread starts another daemon during the removal.
fn remove_on_signal(directory: &Path) -> Result<()> {
    let mut removal = Command::new(std::env::current_exe()?);
    removal.args(["remove-drill", "--interrupted"]).arg(directory);
    std::thread::spawn(move || {
        if signals().wait().is_ok() {
            tracing::error!(error = %removal.exec(), "cannot remove the drill's HSMs");
        }
    });
    Ok(())
}

#[derive(clap::Args)]
pub(crate) struct RemoveDrill {
    /// The directory that the drill printed
    directory: PathBuf,
    #[arg(long, hide = true)]
    interrupted: bool,
}

impl RemoveDrill {
    pub(in crate::commands) fn run(self) -> Result<()> {
        remove(&self.directory)?;
        if self.interrupted { Err("the drill was interrupted".into()) } else { Ok(()) }
    }
}

fn remove(directory: &Path) -> Result<()> {
    let config = Config::load(&directory.join(CONFIG)).context("this is no drill's directory")?;
    if directory.join("instances").exists() {
        driver::destroy_all(&ProcessDriver::new(&config.hsms)?)?;
    }
    fs::remove_dir_all(directory).context(directory.display())
}
