//! Process hardening: no core dumps, tracing or swap, an unprivileged user, and only the files and system calls that
//! the daemon needs.

use std::path::Path;

use casemate_config::OpenFiles;
use landlock::{
    ABI, Access as _, AccessFs, AccessNet, LandlockStatus, NetPort, PathBeneath, PathFd, Ruleset,
    RulesetAttr as _, RulesetCreatedAttr as _, RulesetStatus,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{User, chown, geteuid, setgid, setgroups, setuid};

use crate::configuration::Sandbox;
use crate::{memory_lock, seccomp};

/// Why the process could not be hardened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HardeningError {
    #[error("`user`: the user {0} does not exist: create it, or name another")]
    UnknownUser(String),
    #[error("failed to drop privileges")]
    System(#[from] nix::Error),
    #[error("the sandbox is required, but the kernel does not support it: {0}")]
    NoSandbox(String),
}

/// Disables core dumps and tracing, and raises the open file limit. Must run before any secret is read.
pub(crate) fn before_secrets(connections: usize) -> Result<(), HardeningError> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    memory_lock::prepare();
    nix::sys::prctl::set_dumpable(false)?;

    // The client port fits its connections to whatever limit results, and warns if that is too low.
    if let Err(error) = raise_file_limit(OpenFiles::needed_for(connections)) {
        tracing::debug!(%error, "failed to raise the open file limit");
    }
    Ok(())
}

/// Raises the limit to `wanted`, or else as far as the process may.
fn raise_file_limit(wanted: u64) -> nix::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft >= wanted {
        return Ok(());
    }
    // Raising the hard limit needs `CAP_SYS_RESOURCE`, which even root lacks in a container.
    setrlimit(Resource::RLIMIT_NOFILE, wanted, hard.max(wanted))
        .or_else(|_| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
}

/// The limit on open files that is in force.
pub(crate) fn open_files() -> nix::Result<OpenFiles> {
    getrlimit(Resource::RLIMIT_NOFILE).map(|(soft, _)| OpenFiles::new(soft))
}

/// Looks up the configured user. Only root can switch to one.
pub(crate) fn find_user(name: Option<&str>) -> Result<Option<User>, HardeningError> {
    let Some(name) = name.filter(|_| geteuid().is_root()) else { return Ok(None) };
    User::from_name(name)?
        .map(Some)
        .ok_or_else(|| HardeningError::UnknownUser(name.to_owned()))
}

/// Gives the data directory to the user, and switches to that user.
pub(crate) fn become_user(user: Option<User>, data: &Path) -> Result<(), HardeningError> {
    let Some(user) = user else { return Ok(()) };
    chown(data, Some(user.uid), Some(user.gid))?;
    for entry in std::fs::read_dir(data).into_iter().flatten().flatten() {
        chown(&entry.path(), Some(user.uid), Some(user.gid))?;
    }
    switch_to(&user)
}

pub(crate) fn switch_to(user: &User) -> Result<(), HardeningError> {
    setgroups(&[user.gid])?;
    setgid(user.gid)?;
    setuid(user.uid)?;
    // A change of user makes the process dumpable again.
    nix::sys::prctl::set_dumpable(false)?;
    Ok(())
}

/// Applies Landlock and seccomp. Must run after every file outside the data directory has been opened.
pub(crate) fn sandbox(
    mode: Sandbox,
    data: &Path,
    readable: &[&Path],
    peer_ports: &[u16],
    standby: bool,
) -> Result<(), HardeningError> {
    // The sandbox test's control, which shows that the probed operations otherwise succeed.
    #[cfg(feature = "testing")]
    if std::env::var_os("CASEMATE_SANDBOX_SKIP").is_some() {
        tracing::warn!("no sandbox: a test wants none");
        return Ok(());
    }
    let restricted = restrict(data, readable, peer_ports).map_err(|error| error.to_string());
    let filtered =
        seccomp::restrict(!peer_ports.is_empty(), standby).map_err(|error| error.to_string());
    for (part, result) in [("landlock", restricted), ("seccomp", filtered)] {
        match (result, mode) {
            (Ok(()), _) => {}
            (Err(error), Sandbox::Required) => return Err(HardeningError::NoSandbox(error)),
            (Err(error), Sandbox::BestEffort) => {
                tracing::warn!(error, part, "part of the sandbox is unavailable");
            }
        }
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum SandboxError {
    #[error("landlock: {0}")]
    Landlock(#[from] landlock::RulesetError),
    #[error("landlock: {0}")]
    Path(#[from] landlock::PathFdError),
    #[error("landlock is not enforced by this kernel")]
    NotEnforced,
}

/// Allows only the data directory, reading the files in or at `readable` and, where the kernel can filter them,
/// connections to peer ports.
fn restrict(data: &Path, readable: &[&Path], peer_ports: &[u16]) -> Result<(), SandboxError> {
    let all = AccessFs::from_all(ABI::V2);
    let mut rules = Ruleset::default()
        .handle_access(all)?
        .handle_access(AccessNet::ConnectTcp)?
        .create()?
        .add_rule(PathBeneath::new(PathFd::new(data)?, all))?;
    // A missing directory must not cost the daemon its sandbox.
    for path in readable.iter().filter_map(|it| PathFd::new(it).ok()) {
        rules = rules.add_rule(PathBeneath::new(path, AccessFs::ReadFile))?;
    }
    for port in peer_ports {
        rules = rules.add_rule(NetPort::new(*port, AccessNet::ConnectTcp))?;
    }
    let status = rules.restrict_self()?;
    if status.ruleset == RulesetStatus::NotEnforced {
        return Err(SandboxError::NotEnforced);
    }

    // `required` accepts a kernel without port rules, because Debian 12 has one. A daemon without
    // peers needs no such rules, because seccomp denies it every connection.
    let filters_ports = matches!(
        status.landlock,
        LandlockStatus::Available { effective_abi, .. } if effective_abi >= ABI::V4
    );
    if !filters_ports && !peer_ports.is_empty() {
        tracing::warn!("the sandbox restricts no outbound ports before Linux 6.7");
    }
    Ok(())
}

/// For the sandbox test: attempts operations that the sandbox must deny, and logs each result.
#[cfg(feature = "testing")]
pub(crate) fn probe(data: &Path) {
    use std::io::ErrorKind::PermissionDenied;
    if std::env::var_os("CASEMATE_SANDBOX_PROBE").is_none() {
        return;
    }
    let report = |what: &str, error: Option<std::io::Error>| {
        let refused = error.as_ref().is_some_and(|error| error.kind() == PermissionDenied);
        tracing::info!(refused, ?error, "probe: {what}");
    };
    report("start a program", std::process::Command::new("/bin/true").status().err());
    report("read another file", std::fs::read("/etc/passwd").err());
    let outside = std::env::temp_dir().join(format!("casemate-probe-{}", std::process::id()));
    report("write another file", std::fs::write(&outside, "probe").err());
    report("connect out", std::net::TcpStream::connect("127.0.0.1:9").err());
    report("make a socket", std::net::UdpSocket::bind("127.0.0.1:0").err());
    // Landlock allows it, seccomp does not.
    let link = data.join("probe");
    report("make a link", std::os::unix::fs::symlink("/etc/passwd", &link).err());
    report("become dumpable", nix::sys::prctl::set_dumpable(true).err().map(Into::into));
    // Clean up after the control run.
    for path in [outside, link] {
        if let Err(error) = std::fs::remove_file(&path) {
            tracing::debug!(%error, "the probe left nothing behind");
        }
    }
}
