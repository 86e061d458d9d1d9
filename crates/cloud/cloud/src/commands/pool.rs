//! `pool`: the commands for the pool driver, which places HSMs on hosts that the operator provides.
//! They manage the hosts, the relays, and the links to tenants' subnets.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use casemate_control_plane::PoolHosts;
use casemate_control_plane::driver::HostReport;
use casemate_control_plane::network::{Subnet, bound_subnets};
use casemate_control_plane::pool::Hosts;
use casemate_installation::error::Result;
use casemate_installation::{Backend, pool_key};
use casemate_relay::{Link, LinkName};
use casemate_seal::transfer;

use super::arguments::Configured;
use super::relay::Relay;
use super::table;
use crate::shell::Shell;

const DRAIN_POLL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand)]
pub(crate) enum Group {
    #[command(flatten)]
    Manage(Action),
    #[command(flatten)]
    Key(KeyAction),
    /// Serve HSMs' network interfaces in tenants' subnets, as the relay of one zone
    Relay(Relay),
}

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
    /// Print a relay's configuration, which includes a new private key
    RelayConfig {
        /// An address in `pool.relays`
        address: Ipv4Addr,
    },
    /// Give the HSMs that are created in a tenant's subnet an address on a link
    Bind {
        /// The subnet's id
        subnet: String,
        /// The network device on the machine of the zone's relay
        #[arg(long, value_name = "DEVICE", value_parser = |it: &str| LinkName::try_from(it.to_owned()))]
        link: LinkName,
        /// The subnet's router; without one, all clients must be on the link
        #[arg(long, value_name = "ADDRESS")]
        gateway: Option<Ipv4Addr>,
    },
    /// Take the link from a subnet that has no HSM
    Unbind {
        /// The subnet's id
        subnet: String,
    },
    /// List the subnets that are bound to a link
    Subnets,
}

/// The commands that need no installation, because they run on hosts too.
#[derive(clap::Subcommand)]
pub(crate) enum KeyAction {
    /// Print a new pool key; run this on a host
    NewKey,
    /// Print the fingerprint of a pool key or a recovery key
    Fingerprint {
        /// A pool key, or any file of a recovery key
        file: PathBuf,
    },
}

impl KeyAction {
    fn run(self) -> Result<()> {
        match self {
            Self::NewKey => {
                let key = pool_key::generate()?;
                transfer::note_printed_key(None)?;
                std::io::stdout().write_all(key.expose())?;
            }
            Self::Fingerprint { file } => println!("{}", pool_key::hex_fingerprint(&file)?),
        }
        Ok(())
    }
}

impl Configured<Group> {
    pub(super) fn run(self) -> Result<()> {
        match self.action {
            Group::Manage(action) => action.run(&self.config.path),
            Group::Key(action) => action.run(),
            Group::Relay(relay) => relay.run(),
        }
    }
}

impl Action {
    fn run(self, config_file: &Path) -> Result<()> {
        let config = Backend::load_config(config_file)?;
        let pool = config.pool()?;
        match self {
            Self::HostConfig { address } => {
                let configuration = Hosts::new(pool, &config.hsms)?.configuration(address)?;
                transfer::note_printed_key(Some(address))?;
                print!("{}", *configuration);
            }
            Self::RelayConfig { address } => {
                let configuration = Hosts::new(pool, &config.hsms)?.relay_configuration(address)?;
                transfer::note_printed_key(None)?;
                print!("{}", *configuration);
            }
            Self::Bind { subnet, link, gateway } => {
                let wanted = Some(Link { name: link.clone(), gateway });
                let Subnet { account, zone, cidr, .. } =
                    Backend::open(config_file)?.installation.hosts.bind_subnet(&subnet, wanted)?;
                println!(
                    "New HSMs of account {account} in {zone} get addresses of {} on {link}.",
                    cidr.0
                );
                if gateway.is_none() {
                    casemate_log::say(
                        "warning: without --gateway, these HSMs cannot answer a client behind a router, \
                         as one in another subnet usually is",
                    );
                }
            }
            Self::Unbind { subnet } => {
                Backend::open(config_file)?.installation.hosts.bind_subnet(&subnet, None)?;
                println!("{subnet} has no link.");
            }
            Self::Subnets => {
                list_subnets(&Backend::open_even_if_handed_over(config_file)?)?;
            }
            Self::List { json } => {
                let backend = Backend::open_even_if_handed_over(config_file)?;
                let hosts = backend.installation.hosts.reports()?.unwrap_or_default();
                if json {
                    println!("{:#}", serde_json::json!(hosts));
                } else {
                    table::print_header("ADDRESS      ZONE KIND     STATE    VERSION DAEMON");
                    let shell = Shell::of(config_file);
                    hosts.iter().for_each(|host| println!("{}", shell.complete(&row(host))));
                }
            }
            Self::Drain { address, timeout } => {
                let backend = Backend::open_even_if_handed_over(config_file)?;
                drain(
                    &backend.installation.hosts,
                    address,
                    Duration::from_secs(timeout),
                    &Shell::of(config_file),
                )?;
            }
            Self::Undrain { address } => {
                let backend = Backend::open_even_if_handed_over(config_file)?;
                backend.installation.hosts.undrain(address)?;
                println!("{address} may take HSMs again.");
            }
            Self::Release { address, daemon } => {
                let backend = Backend::open_even_if_handed_over(config_file)?;
                backend.installation.hosts.release(address, &daemon)?;
                println!("{address} is zeroized, and returns to the pool.");
            }
        }
        Ok(())
    }
}

fn list_subnets(backend: &Backend) -> Result<()> {
    let print = |[id, account, zone, block, link, gateway]: [&str; 6]| {
        println!("{id:24} {account:12} {zone:15} {block:18} {link:15} {gateway}");
    };
    print(["SUBNET", "ACCOUNT", "ZONE", "BLOCK", "LINK", "GATEWAY"]);
    for subnet in backend.runtime.block_on(bound_subnets(&backend.database))? {
        let Subnet { id, account, zone, cidr, link: Some(link), .. } = subnet else { continue };
        let gateway = link.gateway.map_or_else(|| "-".into(), |it| it.to_string());
        print([&id, &account, &zone, &cidr.0.to_string(), link.name.as_str(), &gateway]);
    }
    Ok(())
}

/// Marks the host as drained, and prints the progress until the host is empty.
fn drain(hosts: &PoolHosts, address: Ipv4Addr, timeout: Duration, shell: &Shell) -> Result<()> {
    hosts.drain(address)?;

    let (start, mut shown) = (Instant::now(), String::new());
    while let Some(state) = hosts.drain_progress(address)? {
        if start.elapsed() >= timeout {
            return Err(format!(
                "{address} is not empty yet, and stays marked as drained. {state}"
            )
            .into());
        } else if state != shown {
            println!("{}", shell.complete(&state));
            shown = state;
        }
        std::thread::sleep(DRAIN_POLL);
    }

    let result = format!(
        "{address} is empty, and gets no HSM until `casemate-cloud pool undrain {address}`."
    );
    println!("{}", shell.complete(&result));
    Ok(())
}

fn row(host: &HostReport) -> String {
    let HostReport { address, zone, attested, state, daemon, version, fault, drained, .. } = host;
    let (address, state, kind) =
        (address.to_string(), state.name(), if *attested { "attested" } else { "-" });
    let [version, daemon] = [version, daemon].map(|it| it.as_deref().unwrap_or("-"));
    let fault = fault.as_ref().map(|fault| format!(" ({fault})")).unwrap_or_default();
    let pool_key = host.pool_key_fault.map(|it| format!(" ({})", it.words())).unwrap_or_default();
    let draining = if *drained && host.daemon.is_some() { " (draining)" } else { "" };
    let declined = host.declined.as_ref().map(|it| format!(" (declined {it})")).unwrap_or_default();
    let machine = host.machine.as_ref().map(|it| format!(" (on {it})")).unwrap_or_default();

    format!(
        "{address:15} {zone} {kind:8} {state:8} {version:7} {daemon}{machine}{draining}{fault}{pool_key}{declined}"
    )
}
