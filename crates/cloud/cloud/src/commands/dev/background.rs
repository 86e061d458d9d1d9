//! `dev up` and `dev down`: start and stop a local cloud whose front end is a background process.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use casemate_control_plane::driver::Driver;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::{Backend, files};
use casemate_monitor::socket;
use ipnet::Ipv4Net;
use nix::sys::signal::{Signal, kill};

use super::account::{Account, DEFAULT_REGION};
use super::directory::{self, Directory, Options};
use super::start::Start;
use crate::front_end::Transport;

const SERVICE_HSMS: u8 = 3;
const POLL: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn up(directory: &Directory, options: &Options) -> Result<()> {
    directory.check_network(options)?;
    let (stopped, log) =
        (files::pid_file_holder(&directory.pid_file).is_none(), directory.path.join("log"));
    if stopped {
        directory.mark()?;
        prepare(directory, options)?;
    }

    let backend = Backend::open(&directory.config_file)?;
    let start = Start::begin(backend.config.clone());
    let server = stopped.then(|| spawn_server(directory, &log)).transpose()?;
    wait_until_serving(&backend, &start, server, &log)?;

    let account = Account::provide(directory, &backend, options, None, &DEFAULT_REGION);
    let account = backend.runtime.block_on(account)?;
    println!("{}", directory.publish(&backend, &account, Transport::Tls)?);
    Ok(())
}

fn prepare(directory: &Directory, options: &Options) -> Result<()> {
    let (listen, network) = if let Some(config) = directory.config()? {
        (config.listen, config.hsms.network)
    } else {
        let listen = options.default_listen()?;
        directory::bind(listen, "choose another --network")?;
        (listen, Ipv4Net::new_assert(Ipv4Addr::new(127, options.network()?, 128, 0), 17))
    };
    directory.prepare(listen, network, SERVICE_HSMS).map(drop)
}

fn spawn_server(directory: &Directory, log: &Path) -> Result<Child> {
    let mut server = Command::new(std::env::current_exe()?);
    server.args(["serve", "--config"]).arg(&directory.config_file);
    server.arg("--pid-file").arg(&directory.pid_file).process_group(0);
    let log = files::append(log, files::PRIVATE)?;
    Ok(server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?)
}

fn wait_until_serving(
    backend: &Backend,
    start: &Start,
    mut server: Option<Child>,
    log: &Path,
) -> Result<()> {
    while server.as_mut().map(Child::try_wait).transpose()?.flatten().is_none() {
        if TcpStream::connect_timeout(&backend.config.listen, CONNECT_TIMEOUT).is_ok()
            && socket::ask(&backend.config)?
                .is_some_and(|seen| casemate_health::Report::of(&seen).is_healthy())
            && backend.installation.service_access.wait_until_ready(Duration::ZERO).is_ok()
        {
            return Ok(());
        }
        start.check().map_err(|error| {
            format!("{error}; its server keeps trying until `casemate-cloud dev down`")
        })?;
        std::thread::sleep(POLL);
    }

    let text = fs::read_to_string(log)?;
    let last = text.lines().last().unwrap_or_default();
    Err(format!("the server did not start; {} ends with:\n{last}", log.display()).into())
}

/// Stops the front end, and then the HSMs. In the other order, the front end would start the HSMs
/// again.
pub(super) fn stop(
    directory: &Directory,
    stop_hsms: fn(&dyn Driver) -> std::io::Result<()>,
) -> Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while let Some(pid) = files::pid_file_holder(&directory.pid_file) {
        match kill(pid, if Instant::now() < deadline { Signal::SIGTERM } else { Signal::SIGKILL }) {
            Ok(()) | Err(nix::Error::ESRCH) => std::thread::sleep(POLL),
            Err(error) => return Err(error).context("cannot stop the server"),
        }
    }

    if directory.path.join("instances").exists() {
        stop_hsms(&*Backend::open_even_if_handed_over(&directory.config_file)?.driver)?;
    }
    Ok(())
}
