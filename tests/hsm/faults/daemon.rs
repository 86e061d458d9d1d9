//! Runs a cluster's daemon as a direct child: that is fast, and lets a test set its environment and see its exit status.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::messages::{Ask, Empty};
use casemate_tests::{Build, Cluster, program};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The limit on every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Log entries between snapshots: the minimum that the configuration allows.
pub(crate) const SNAPSHOT_EVERY: u64 = 100;

/// A cluster of one HSM, whose daemon the test starts and stops.
pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
}

impl Fixture {
    /// Creates an active cluster with frequent snapshots, and stops it.
    pub(crate) fn new() -> Self {
        let cluster = Cluster::start(Build::Plain).unwrap();
        cluster.dev(&["down"]).unwrap();
        let path = cluster.path().join("hsm-1/hsmd.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        let limits = format!("{text}\n[limits]\nsnapshot_every = {SNAPSHOT_EVERY}\n");
        std::fs::write(&path, limits).unwrap();
        Self { cluster }
    }

    pub(crate) fn directory(&self) -> PathBuf {
        self.cluster.path().join("hsm-1")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.cluster.data()
    }

    /// Starts the daemon without waiting for it.
    pub(crate) fn spawn(&self, build: Build, environment: &[(&str, &str)]) -> Daemon {
        Daemon::spawn(&self.directory(), build, environment)
    }

    /// Starts the daemon, and waits until it serves.
    pub(crate) fn start(&self, build: Build, environment: &[(&str, &str)]) -> Daemon {
        let mut daemon = self.spawn(build, environment);
        self.wait_until_serving(&mut daemon);
        daemon
    }

    /// For a daemon whose certificate clients reject, so that it cannot be pinged.
    pub(crate) fn wait_for_ready_log(&self, daemon: &mut Daemon) {
        let start = Instant::now();
        while !daemon.log().contains("ready") {
            assert!(daemon.exit_status().is_none(), "the daemon exited: {}", daemon.log());
            assert!(start.elapsed() < TIMEOUT, "the daemon is not ready: {}", daemon.log());
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    pub(crate) fn wait_until_serving(&self, daemon: &mut Daemon) {
        let client = self.cluster.client().unwrap();
        let start = Instant::now();
        while client.call_within(Ask::Ping(Empty {}), Duration::from_millis(500)).is_err() {
            assert!(daemon.exit_status().is_none(), "the daemon exited: {}", daemon.log());
            assert!(start.elapsed() < TIMEOUT, "the daemon does not serve: {}", daemon.log());
        }
    }

    /// Returns a client logged in as `app`, with `deadline` for each call.
    pub(crate) fn user(&self, deadline: Duration) -> Client {
        self.user_at(None, deadline)
    }

    /// Like [`Self::user`], optionally through another address such as a relay's.
    pub(crate) fn user_at(&self, address: Option<String>, deadline: Duration) -> Client {
        let mut config = Config::load(&self.cluster.config_path()).unwrap();
        config.deadline = deadline;
        if let Some(address) = address {
            config.addresses = vec![address];
        }
        let client = Client::new(config);
        let role = Some(casemate_protocol::Role::CryptoUser);
        // On a busy machine, hashing the password can take longer than a short deadline.
        let start = Instant::now();
        while let Err(error) = client.log_in("app", casemate_tests::USER_PASSWORD, role) {
            let is_late = matches!(error, ClientError::DeadlineExceeded { .. });
            assert!(is_late && start.elapsed() < TIMEOUT, "{error}");
        }
        client
    }

    /// Starts a daemon that must exit, and returns its exit code and log.
    pub(crate) fn expect_startup_failure(&self) -> (i32, String) {
        let mut daemon = self.spawn(Build::Plain, &[]);
        let status = daemon.wait_for_exit();
        (status.code().unwrap_or(-1), daemon.log())
    }
}

/// A running daemon; killed when dropped.
pub(crate) struct Daemon {
    child: Child,
    exit_status: Option<ExitStatus>,
    log: PathBuf,
    /// Where this daemon's part of the log begins.
    log_offset: usize,
}

impl Daemon {
    pub(crate) fn spawn(directory: &Path, build: Build, environment: &[(&str, &str)]) -> Self {
        let log = directory.join("log");
        let log_offset = std::fs::read(&log).map_or(0, |bytes| bytes.len());
        let file = std::fs::OpenOptions::new().create(true).append(true).open(&log).unwrap();
        let child = Command::new(program(build, "casemate-hsmd"))
            .arg("--config")
            .arg(directory.join("hsmd.toml"))
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .process_group(0)
            .spawn()
            .unwrap();
        Self { child, exit_status: None, log, log_offset }
    }

    /// Returns the log since this daemon started.
    pub(crate) fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap();
        String::from_utf8_lossy(&bytes[self.log_offset.min(bytes.len())..]).into_owned()
    }

    /// `None` while the daemon runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none() {
            self.exit_status = self.child.try_wait().unwrap();
        }
        self.exit_status
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
        }
    }

    pub(crate) fn wait_for_exit(&mut self) -> ExitStatus {
        let start = Instant::now();
        loop {
            if let Some(status) = self.exit_status() {
                return status;
            }
            assert!(start.elapsed() < TIMEOUT, "the daemon did not exit: {}", self.log());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether the daemon exits within `time`. Panics unless the cause is SIGKILL.
    pub(crate) fn was_killed_within(&mut self, time: Duration) -> bool {
        let start = Instant::now();
        while start.elapsed() < time {
            if let Some(status) = self.exit_status() {
                assert_eq!(status.signal(), Some(9), "{}", self.log());
                return true;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        false
    }

    pub(crate) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait_for_exit();
    }

    /// Sends SIGTERM and asserts a clean exit.
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        let status = self.wait_for_exit();
        assert_eq!(status.code(), Some(0), "{status}: {}", self.log());
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if self.exit_status.is_none() {
            // The daemon may have exited since the last check.
            drop(self.child.kill());
            drop(self.child.wait());
        }
    }
}
