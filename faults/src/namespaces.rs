//! Runs the program in its own network, mount and PID namespaces.
//!
//! Its names, addresses and mounts then collide with nothing, and the kernel removes them with the first process
//! inside, however that ends. Only a directory is left to remove.

use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::geteuid;

use crate::error::{Error, run};

/// Administration tools, which the user's `PATH` may lack.
const TOOLS: &str = "/usr/local/sbin:/usr/sbin:/sbin";
/// How long killed processes may keep their files open.
const REMOVAL: Duration = Duration::from_secs(10);

const NAMESPACES: [&str; 6] =
    ["--mount", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"];

/// Runs this program again in the namespaces, with `--inside FOLDER` added, and returns its exit code.
pub(crate) fn enclose(keep: bool) -> Result<ExitCode, Error> {
    expect_namespaces()?;
    let program = std::env::current_exe().map_err(Error::io("this program cannot be found"))?;
    // The build directory is on a real disk, whereas the temporary directory may be in memory.
    let beside = program.parent().unwrap_or_else(|| Path::new("."));
    let folder = tempfile::Builder::new().prefix("casemate-faults-").tempdir_in(beside);
    let folder = folder.map_err(Error::io("no folder can be made"))?.keep();
    let mut signals = SigSet::empty();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGCHLD] {
        signals.add(signal);
    }
    signals.thread_block().map_err(|cause| Error::io("signals")(cause.into()))?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare"]).args(NAMESPACES).arg(&program);
    command.args(std::env::args_os().skip(1)).arg("--inside").arg(&folder);
    let ended = wait(command.env("PATH", format!("{path}:{TOOLS}")), &signals);
    if keep {
        println!("kept {}", folder.display());
    } else {
        remove(&folder)?;
    }
    let code = ended?.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Explains why this machine cannot create the namespaces.
fn expect_namespaces() -> Result<(), Error> {
    if !geteuid().is_root() {
        let cause = "casemate-faults makes networks and file systems: run it as root";
        return Err(Error::Machine(cause.to_owned()));
    }
    run(Command::new("unshare").args(NAMESPACES).arg("true")).map(drop).map_err(|cause| {
        Error::Machine(format!(
            "cannot create namespaces (a container needs CAP_SYS_ADMIN, as `docker run --privileged` gives): {cause}"
        ))
    })
}

fn wait(command: &mut Command, signals: &SigSet) -> Result<ExitStatus, Error> {
    let mut child = command.spawn().map_err(Error::io("setpriv cannot be started"))?;
    loop {
        if let Some(status) = child.try_wait().map_err(Error::io("waiting"))? {
            return Ok(status);
        }
        let signal = signals.wait().map_err(|cause| Error::io("signals")(cause.into()))?;
        if signal != Signal::SIGCHLD {
            child.kill().and_then(|()| child.wait()).map_err(Error::io("stopping"))?;
            return Err(Error::Interrupted);
        }
    }
}

/// Retries, because killed processes may still be writing.
fn remove(folder: &Path) -> Result<(), Error> {
    let start = Instant::now();
    while let Err(cause) = std::fs::remove_dir_all(folder) {
        if start.elapsed() > REMOVAL {
            return Err(Error::io(format!("{} cannot be removed", folder.display()))(cause));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Inside the namespaces: unblocks the signals that the parent blocked.
pub(crate) fn enter() -> Result<(), Error> {
    SigSet::all().thread_unblock().map_err(|cause| Error::io("signals")(cause.into()))
}
