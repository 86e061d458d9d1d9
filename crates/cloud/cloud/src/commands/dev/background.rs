//! `dev up` and `dev down`: a server in the background.

use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use casemate_control_plane::driver::Driver;
use nix::sys::signal::{Signal, kill};

use super::directory::{Directory, Options};
use crate::backend::{Backend, START_TIMEOUT};
use crate::error::{Context as _, Result};
use crate::files;
use crate::front_end::Transport;
use crate::health::socket;

const SERVICE_HSMS: u8 = 3;
const POLL: Duration = Duration::from_millis(50);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn up(directory: &Directory, options: &Options) -> Result<()> {
    directory.check_network(options)?;
    let (stopped, log) =
        (files::pid_file_holder(&directory.pid_file).is_none(), directory.path.join("log"));
    if stopped {
        directory.mark()?;
        directory.prepare(options, SERVICE_HSMS, None)?;
    }
    let backend = Backend::open(&directory.config_file)?;
    let server = stopped.then(|| spawn_server(directory, &log)).transpose()?;
    wait_until_serving(&backend, server, &log)?;
    let key = directory.provide_account(&backend, options)?;
    println!("{}", directory.publish(&backend, &key, Transport::Tls)?);
    Ok(())
}

fn spawn_server(directory: &Directory, log: &Path) -> Result<Child> {
    let mut server = Command::new(std::env::current_exe()?);
    server.args(["serve", "--config"]).arg(&directory.config_file);
    server.arg("--pid-file").arg(&directory.pid_file).process_group(0);
    let log = files::append(log, files::PRIVATE)?;
    Ok(server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?)
}

fn wait_until_serving(backend: &Backend, mut server: Option<Child>, log: &Path) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        if server.as_mut().map(Child::try_wait).transpose()?.flatten().is_some() {
            break;
        }
        if TcpStream::connect(backend.config.listen).is_ok()
            && backend.installation.wait_until_ready(Duration::from_secs(2)).is_ok()
            // A running front end of version 0.3 has no status socket.
            && socket::ask(&backend.config)?.is_none_or(|seen| casemate_health::Report::of(&seen).is_healthy())
        {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    let text = fs::read_to_string(log)?;
    let last = text.lines().last().unwrap_or_default();
    Err(format!("the server did not start; {} ends with:\n{last}", log.display()).into())
}

/// Stops the server, which would restart the HSMs, and then the HSMs.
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
