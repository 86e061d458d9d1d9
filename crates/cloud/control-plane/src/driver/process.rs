//! Runs each daemon as a detached process of the front end's user.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use casemate_aws_wire::AccountId;
use casemate_crypto::digest;
use casemate_events::Shortage;
use casemate_local::{Daemon, DaemonConfig, find_daemon};
use serde::{Deserialize, Serialize};

use super::{
    Addresses, CLIENT_PORT, Driver, Hindrance, Launch, PEER_PORT, PROVIDER_PORT, Presence,
};
use crate::config::{HostingConfig, Isolation};
use crate::files;

const OWNER_FILE: &str = "owner.json";
/// An empty file that exists from a daemon's start until a call of `stop`. Removing it needs no free
/// space, unlike a note of the stop.
const STARTED_FILE: &str = "started";
/// Longer than a stop can take, which is the longest that the lock on a daemon is held.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);
/// A log that has grown past this becomes `log.1`, which replaces the previous one.
const LOG_BYTES_MAX: u64 = 16 << 20;
const NO_DAEMON: &str = "casemate-hsmd is neither next to this program nor on PATH: \
    install the package or crate casemate-hsmd, or set hsms.program";

/// The cluster and account that own the daemon in a directory.
#[derive(Default, Serialize, Deserialize)]
struct Owner {
    cluster: Option<String>,
    account: Option<AccountId>,
}

/// Which daemons [`ProcessDriver::start_with`] starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    UnlessRunning,
    IfInterrupted,
}

/// The default driver. It needs no privileges and gives no network isolation.
pub struct ProcessDriver {
    directory: PathBuf,
    program: PathBuf,
    /// The program's file, opened when the driver was created. It keeps that content even after a
    /// package upgrade has replaced the program.
    opened: File,
    /// A hash of the program. It is computed at first use, because most commands do not need it.
    release: OnceLock<String>,
    passphrase_rounds: Option<u32>,
    isolation: Option<Isolation>,
    end_with_parent: fn(&mut Command),
}

impl ProcessDriver {
    /// Fails if the daemon's program cannot be read.
    pub fn new(config: &HostingConfig) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, NO_DAEMON);
        let program = config.program.clone().or_else(find_daemon).ok_or_else(missing)?;
        let program = std::path::absolute(program)?;

        let opened = File::open(&program).map_err(files::at(&program))?;
        opened.read_exact_at(&mut [0], 0).map_err(files::at(&program))?;

        Ok(Self {
            directory: instances(config)?,
            program,
            opened,
            release: OnceLock::new(),
            passphrase_rounds: config.passphrase_rounds,
            isolation: config.isolation.clone(),
            end_with_parent: |_| {},
        })
    }

    /// Counts the daemons that still run although their directories are gone. Such *orphans* keep
    /// their addresses, and no [`Driver`] finds them.
    #[must_use]
    pub fn count_orphans(config: &HostingConfig) -> usize {
        instances(config).map_or(0, |it| casemate_local::leftovers(&it).len())
    }

    /// Stops the daemons that [`Self::count_orphans`] counts.
    pub fn stop_orphans(config: &HostingConfig) -> io::Result<()> {
        casemate_local::stop_leftovers(&instances(config)?).map_err(io::Error::other)
    }

    /// Makes the daemons exit together with this process. `end_with_parent` arranges that in each
    /// daemon's command.
    ///
    /// No daemon of another release can then be left over, so the release is a constant, and the
    /// start need not wait for a hash of the program.
    #[must_use]
    pub fn in_foreground(self, end_with_parent: fn(&mut Command)) -> Self {
        Self { end_with_parent, release: String::from("tethered").into(), ..self }
    }

    /// Starts a daemon that serves applications on `listen`. `command` gets the daemon's prepared
    /// directory and its program, and returns a command that `exec`s that program.
    pub(super) fn start_with(
        &self,
        launch: &Launch,
        start: Start,
        listen: Ipv4Addr,
        command: impl FnOnce(&Path, &Path) -> io::Result<Command>,
    ) -> io::Result<()> {
        let daemon = self.daemon(&launch.name)?;
        if start == Start::UnlessRunning {
            fs::create_dir_all(daemon.directory()).map_err(files::at(daemon.directory()))?;
        }

        let _lock = lock(&daemon)?;
        let is_due = match start {
            Start::UnlessRunning => daemon.try_pid().map_err(io::Error::other)?.is_none(),
            Start::IfInterrupted => self.is_interrupted(&launch.name),
        };
        if !is_due {
            return Ok(());
        }

        configure(&daemon, launch, listen, self.passphrase_rounds)?;
        daemon.set_program(Some(&self.program)).map_err(io::Error::other)?;
        let mut command = command(daemon.directory(), &self.program)?;

        let (input, mut passphrase) = io::pipe()?;
        let input = File::from(OwnedFd::from(input));
        // The daemon reopens the pipe as /dev/stdin, possibly under another uid.
        input.set_permissions(Permissions::from_mode(0o644))?;

        (self.end_with_parent)(command.stdin(input));
        daemon.start_with(|_| command).map_err(io::Error::other)?;

        // Sent only after the pid is recorded. If the front end dies before that, the daemon reads
        // no passphrase and exits, so it cannot become an orphan.
        passphrase.write_all(launch.passphrase.as_bytes())
    }

    fn start_unconfined(&self, launch: &Launch, start: Start) -> io::Result<()> {
        self.start_with(launch, start, launch.client_ip(), |_, program| {
            let mut command = Command::new(program);
            command.env_clear().envs(std::env::vars_os().filter(|(name, _)| is_inherited(name)));
            if let Some(Isolation { pool_key, group }) = &self.isolation {
                command.gid(*group).arg("--pool-key").arg(pool_key);
            }
            Ok(command)
        })
    }

    /// Names come from the database, and a forged one must not lead out of this driver's directory.
    fn daemon(&self, name: &str) -> io::Result<Daemon> {
        if Path::new(name).file_name() != Some(name.as_ref()) {
            let fault = format!("{name:?} is not the name of a daemon");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, fault));
        }
        Ok(Daemon::at(self.directory.join(name)))
    }
}

/// Locks a daemon's directory, if it exists. Front ends without the reconciler's lease and the
/// operator's commands also start and stop daemons, so the lease does not put those calls in order.
fn lock(daemon: &Daemon) -> io::Result<Option<File>> {
    let at = files::at(daemon.directory());
    let directory = match File::open(daemon.directory()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(&at)?,
    };

    let began = Instant::now();
    loop {
        match directory.try_lock() {
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(10));
            }
            locked => return locked.map(|()| Some(directory)).map_err(|error| at(error.into())),
        }
    }
}

/// The directory that holds the daemons' own directories.
fn instances(config: &HostingConfig) -> io::Result<PathBuf> {
    std::path::absolute(config.directory.join("instances"))
}

/// Whether a daemon inherits an environment variable. Most are withheld, because the front end's
/// environment may hold passwords, or preload libraries that fake the time.
fn is_inherited(variable: &OsStr) -> bool {
    let is_ours = |name: &str| {
        let rest = name.strip_prefix("CASEMATE_");
        rest.is_some_and(|it| !it.starts_with("CLOUD_") && !it.starts_with("DEV_"))
    };
    variable.to_str().is_some_and(|name| {
        ["PATH", "LD_LIBRARY_PATH", "RUST_BACKTRACE"].contains(&name)
            || is_ours(name) && name != "CASEMATE_PIN"
    })
}

/// Hashes the program in a chain of blocks, so that the whole file is never in memory.
fn fingerprint(program: &File) -> io::Result<String> {
    let length = program.metadata()?.len();
    let mut hash = [0; 32];
    let mut buffer = vec![0; 1 << 20];
    for offset in (0..length).step_by(buffer.len()) {
        buffer.truncate(usize::try_from(length - offset).unwrap_or(usize::MAX));
        program.read_exact_at(&mut buffer, offset)?;
        hash = digest::sha256(&[&hash, &buffer]);
    }
    Ok(hex::encode(&hash[..8]))
}

/// Writes a daemon's TLS files, owner and configuration into its directory.
fn configure(
    daemon: &Daemon,
    launch: &Launch,
    listen: Ipv4Addr,
    rounds: Option<u32>,
) -> io::Result<()> {
    let write = |name: &str, text: &str| {
        daemon.overwrite(name, files::PRIVATE, text.as_bytes()).map_err(io::Error::other)?;
        io::Result::Ok(daemon.directory().join(name).display().to_string())
    };

    let ca = write("installation-ca.crt", &launch.tls.ca)?;
    let certificate = write("provider-port.crt", &launch.tls.certificate)?;
    let key = write("provider-port.key", &launch.tls.key)?;
    let owner = Owner { cluster: Some(launch.cluster.clone()), account: launch.account.clone() };
    write(OWNER_FILE, &serde_json::to_string(&owner)?)?;
    write(STARTED_FILE, "")?;

    let provider = format!("{}:{PROVIDER_PORT}", launch.provider_ip);
    let mut sealing = toml::toml! {
        provider = "passphrase"
        file = "/dev/stdin"
    };
    sealing.extend(rounds.map(|rounds| ("rounds".to_owned(), rounds.into())));
    let mut extra = toml::toml! {
        sealing = sealing
        provider = { listen = provider, ca = ca, certificate = certificate, key = key }
    };
    if !launch.witness {
        extra.insert("advertise".into(), format!("{}:{CLIENT_PORT}", launch.client_ip()).into());
    }

    let config = DaemonConfig {
        listen: (!launch.witness).then(|| format!("{listen}:{CLIENT_PORT}")),
        peer_listen: Some(format!("{}:{PEER_PORT}", launch.provider_ip)),
        zone: Some(launch.zone.clone()),
        witness: launch.witness,
        bootstrap: launch.bootstrap.clone(),
        extra,
    };
    daemon.configure(&config).map_err(io::Error::other)
}

fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(files::at(path)),
    }
}

/// Reads back what [`configure`] wrote.
fn addresses(config: &str, owner: Owner) -> Option<Addresses> {
    let config: toml::Table = config.parse().ok()?;
    let text = |key: &str| config.get(key)?.as_str();
    let ip = |key: &str| text(key)?.parse().ok().map(|address: SocketAddrV4| *address.ip());
    Some(Addresses {
        provider_ip: ip("peer_listen")?,
        client_ip: ip("advertise"),
        zone: text("zone")?.to_owned(),
        cluster: owner.cluster,
        account: owner.account,
    })
}

/// Rotates a log that is larger than `limit`. The file is copied and truncated instead of renamed,
/// because the daemon keeps it open for appending.
fn rotate(log: &Path, limit: u64) -> io::Result<()> {
    if fs::metadata(log).is_ok_and(|file| file.len() > limit) {
        // On a full disk the copy fails, and truncating is then all the more urgent.
        let copied = fs::copy(log, log.with_extension("1"));
        File::options().write(true).open(log)?.set_len(0)?;
        copied?;
    }
    Ok(())
}

impl Driver for ProcessDriver {
    fn isolation(&self) -> &'static str {
        "none: all HSMs run as one user and listen on loopback addresses"
    }

    fn release(&self) -> io::Result<&str> {
        if let Some(release) = self.release.get() {
            return Ok(release);
        }
        let release = fingerprint(&self.opened).map_err(files::at(&self.program))?;
        Ok(self.release.get_or_init(|| release))
    }

    fn start(&self, launch: &Launch) -> io::Result<()> {
        self.start_unconfined(launch, Start::UnlessRunning)
    }

    fn is_interrupted(&self, name: &str) -> bool {
        let Ok(daemon) = self.daemon(name) else { return false };
        let has = |file| daemon.directory().join(file).exists();
        let has_data = has("data/module.sealed") || has("data/witness.sealed");
        has_data && has(STARTED_FILE) && matches!(daemon.try_pid(), Ok(None))
    }

    fn resume(&self, launch: &Launch) -> io::Result<()> {
        self.start_unconfined(launch, Start::IfInterrupted)
    }

    fn find(&self, name: &str) -> io::Result<Presence> {
        let daemon = self.daemon(name)?;
        let running = daemon.try_pid().map_err(io::Error::other)?.is_some();
        let last_error = (!running && daemon.exists()).then(|| daemon.last_error());

        let logged = last_error.clone().filter(|it| Shortage::behind(it).is_some());
        let measured = || Shortage::measure(&[daemon.directory()]).into_values().next();
        let shortage = if running { None } else { measured().or(logged) };

        Ok(Presence {
            running,
            has_keys: fs::exists(daemon.directory().join("data/module.sealed"))?,
            last_error,
            hindrance: shortage.map(Hindrance::Shortage),
        })
    }

    fn stop(&self, name: &str) -> io::Result<()> {
        let daemon = self.daemon(name)?;
        let _lock = lock(&daemon)?;

        // The daemon is stopped even if the file stays, as on a read-only disk.
        let started = daemon.directory().join(STARTED_FILE);
        let removed = if started.exists() { fs::remove_file(&started) } else { Ok(()) };
        self.interrupt(name)?;
        removed.map_err(files::at(&started))
    }

    fn interrupt(&self, name: &str) -> io::Result<()> {
        let daemon = self.daemon(name)?;
        daemon.stop().or_else(|_| daemon.kill()).map_err(io::Error::other)
    }

    fn destroy(&self, name: &str) -> io::Result<()> {
        let daemon = self.daemon(name)?;
        let _lock = lock(&daemon)?;
        daemon.kill().and_then(|()| daemon.remove()).map_err(io::Error::other)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        files::list(&self.directory)
    }

    fn address(&self, name: &str) -> io::Result<Option<Addresses>> {
        let Some(daemon) = self.daemon(name).ok().filter(|it| it.directory().is_dir()) else {
            return Ok(None);
        };
        let directory = daemon.directory();
        let owner = read_if_present(&directory.join(OWNER_FILE))?;
        let owner = owner.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
        Ok(read_if_present(&directory.join("hsmd.toml"))?.and_then(|text| addresses(&text, owner)))
    }

    fn rotate_log(&self, name: &str) -> io::Result<()> {
        let log = self.daemon(name)?.directory().join("log");
        rotate(&log, LOG_BYTES_MAX).map_err(files::at(&log))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_is_that_of_the_program_at_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("casemate-hsmd");
        let mut config = HostingConfig::new(directory.path(), "127.0.128.0/17".parse().unwrap());
        config.program = Some(program.clone());

        fs::write(&program, vec![7; (1 << 20) + 3]).unwrap();
        let driver = ProcessDriver::new(&config).unwrap();

        fs::remove_file(&program).unwrap();
        fs::create_dir(&program).unwrap();
        // Records store this value, so a change of the hash would restart every daemon.
        assert_eq!(driver.release().unwrap(), "5b4feaea06113936");
        assert!(ProcessDriver::new(&config).is_err());
    }

    #[test]
    fn a_recorded_name_cannot_lead_to_another_directory() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = HostingConfig::new(directory.path(), "127.0.128.0/17".parse().unwrap());
        config.program = std::env::current_exe().ok();
        let (driver, victim) = (ProcessDriver::new(&config).unwrap(), directory.path().join("a"));
        for folder in [&victim, &driver.directory] {
            fs::create_dir(folder).unwrap();
        }

        for name in ["../a", "..", "", victim.to_str().unwrap()] {
            assert!(driver.destroy(name).is_err(), "{name}");
        }
        assert!(victim.exists() && driver.directory.exists());
    }

    #[test]
    fn a_daemon_goes_on_appending_to_its_rotated_log() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let mut daemon = File::options().create(true).append(true).open(&log).unwrap();

        for line in ["first\n", "second\n", "third\n"] {
            daemon.write_all(line.as_bytes()).unwrap();
            rotate(&log, 10).unwrap();
        }

        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!([read("log.1"), read("log")], ["first\nsecond\n", "third\n"]);
    }
}
