//! `pool`.

use std::net::Ipv4Addr;

use casemate_control_plane::driver::HostReport;
use casemate_control_plane::pool::Hosts;

use super::arguments::Configured;
use crate::backend::Backend;
use crate::error::Result;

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
                let hosts =
                    Backend::open(&self.config.path)?.installation.hosts()?.unwrap_or_default();
                if json {
                    println!("{:#}", serde_json::json!(hosts));
                } else {
                    hosts.iter().for_each(|host| println!("{}", row(host)));
                }
            }
            Action::Release { address, daemon } => {
                Backend::open(&self.config.path)?.installation.release_host(address, &daemon)?;
                println!("{address} is zeroized, and returns to the pool.");
            }
        }
        Ok(())
    }
}

fn row(host: &HostReport) -> String {
    let HostReport { address, zone, attested, state, daemon, version, fault } = host;
    let (address, state, kind) =
        (address.to_string(), state.name(), if *attested { "attested" } else { "-" });
    let [version, daemon] = [version, daemon].map(|it| it.as_deref().unwrap_or("-"));
    let fault = fault.as_ref().map(|fault| format!(" ({fault})")).unwrap_or_default();
    format!("{address:15} {zone} {kind:8} {state:8} {version:7} {daemon}{fault}")
}
