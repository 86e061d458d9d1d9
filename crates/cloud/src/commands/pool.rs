//! `pool`.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use casemate_control_plane::Installation;
use casemate_control_plane::driver::HostReport;
use casemate_control_plane::pool::Hosts;

use super::arguments::Configured;
use crate::backend::Backend;
use crate::error::Result;

const DRAIN_POLL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Show each host's state
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print a host's configuration, which includes a new private key
    HostConfig {
        /// An address in `pool.hosts`
        address: Ipv4Addr,
    },
    /// Move a host's HSM or witness to another host, and give it no new one
    Drain {
        /// An address in `pool.hosts`
        address: Ipv4Addr,
        /// How long to wait until the host is empty; the drain goes on afterwards
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        timeout: u64,
    },
    /// Let a drained host take HSMs again
    Undrain {
        /// The host's address
        address: Ipv4Addr,
    },
    /// Destroy the keys of a daemon that no cluster uses, which frees its host
    Release {
        /// The host's address
        address: Ipv4Addr,
        /// The daemon, as `pool list` names it
        #[arg(long, value_name = "NAME")]
        daemon: String,
    },
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config = Backend::load_config(&self.config.path)?;
        let pool = config.pool()?;
        match self.action {
            Action::HostConfig { address } => {
                print!("{}", *Hosts::new(pool, &config.hsms)?.configuration(address)?);
            }
            Action::List { json } => {
                let hosts = Backend::open_even_if_handed_over(&self.config.path)?
                    .installation
                    .hosts()?
                    .unwrap_or_default();
                if json {
                    println!("{:#}", serde_json::json!(hosts));
                } else {
                    hosts.iter().for_each(|host| println!("{}", row(host)));
                }
            }
            Action::Drain { address, timeout } => {
                let backend = Backend::open_even_if_handed_over(&self.config.path)?;
                drain(&backend.installation, address, Duration::from_secs(timeout))?;
            }
            Action::Undrain { address } => {
                Backend::open_even_if_handed_over(&self.config.path)?
                    .installation
                    .undrain_host(address)?;
                println!("{address} may take HSMs again.");
            }
            Action::Release { address, daemon } => {
                Backend::open_even_if_handed_over(&self.config.path)?
                    .installation
                    .release_host(address, &daemon)?;
                println!("{address} is zeroized, and returns to the pool.");
            }
        }
        Ok(())
    }
}

fn drain(installation: &Installation, address: Ipv4Addr, timeout: Duration) -> Result<()> {
    installation.drain_host(address)?;
    let (start, mut shown) = (Instant::now(), String::new());
    while let Some(state) = installation.drain_progress(address)? {
        if start.elapsed() >= timeout {
            return Err(format!(
                "{address} is not empty yet, and stays marked as drained. {state}"
            )
            .into());
        } else if state != shown {
            println!("{state}");
            shown = state;
        }
        std::thread::sleep(DRAIN_POLL);
    }
    println!("{address} is empty, and gets no HSM until `casemate-cloud pool undrain {address}`.");
    Ok(())
}

fn row(host: &HostReport) -> String {
    let HostReport { address, zone, attested, state, daemon, version, fault, drained, .. } = host;
    let (address, state, kind) =
        (address.to_string(), state.name(), if *attested { "attested" } else { "-" });
    let [version, daemon] = [version, daemon].map(|it| it.as_deref().unwrap_or("-"));
    let fault = fault.as_ref().map(|fault| format!(" ({fault})")).unwrap_or_default();
    let draining = if *drained && host.daemon.is_some() { " (draining)" } else { "" };
    let declined = host.declined.as_ref().map(|it| format!(" (declined {it})")).unwrap_or_default();
    let machine = host.machine.as_ref().map(|it| format!(" (on {it})")).unwrap_or_default();
    format!(
        "{address:15} {zone} {kind:8} {state:8} {version:7} {daemon}{machine}{draining}{fault}{declined}"
    )
}
