//! An empty HSM for one restore drill.

use std::fs::DirBuilder;
use std::io::PipeWriter;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_crypto::Secret;
use casemate_sdk::admin::backup::RestoreTarget;
use nix::sys::signal::{SigSet, Signal, raise};

use crate::config::DaemonConfig;
use crate::daemon::Daemon;
use crate::error::{Error, at};

const SIGNALS: [Signal; 3] = [Signal::SIGINT, Signal::SIGHUP, Signal::SIGTERM];

struct Running {
    daemon: Daemon,
    /// The daemon exits when this closes, even if this process is killed.
    _input: PipeWriter,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _killed = self.daemon.kill().is_ok();
        let _removed = self.daemon.remove().is_ok();
    }
}

/// An HSM on an ephemeral port. It is killed and its directory is deleted on drop.
#[derive(Default)]
pub struct TemporaryHsm(Arc<Mutex<Option<Running>>>);

impl Drop for TemporaryHsm {
    fn drop(&mut self) {
        *lock(&self.0) = None;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the signal was already ignored at start, as under `nohup`.
fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|set| u64::from_str_radix(set.trim(), 16).ok());
    // The first signal is 1, and has the lowest bit.
    ignored.is_some_and(|set| (set >> (signal as i32 - 1)) & 1 == 1)
}

impl TemporaryHsm {
    /// Also cleans up on SIGINT, SIGHUP and SIGTERM. Call this before the process starts any thread.
    ///
    /// # Errors
    /// If the signals cannot be blocked.
    pub fn with_signal_cleanup() -> Result<Self, Error> {
        let signals: SigSet = SIGNALS.into_iter().filter(|signal| !is_ignored(*signal)).collect();
        signals
            .thread_block()
            .map_err(|error| Error::Daemon(format!("cannot block signals: {error}")))?;
        let hsm = Self::default();
        let shared = Arc::clone(&hsm.0);
        std::thread::spawn(move || {
            let Ok(signal) = signals.wait() else { return };
            // Held until the process dies, so that nothing else is started or reported.
            let mut running = lock(&shared);
            *running = None;
            // Die by the same signal, so that a calling shell stops too.
            let _raised = signals.thread_unblock().and_then(|()| raise(signal)).is_ok();
        });
        Ok(hsm)
    }

    /// Starts the HSM, and waits until it accepts a backup.
    ///
    /// # Errors
    /// If it does not start.
    pub fn start(&self) -> Result<RestoreTarget, Error> {
        let name = format!("casemate-drill-{}", hex::encode(Secret::random(8).expose()));
        let directory = std::env::temp_dir().join(name);
        let daemon = Daemon::at(&directory);
        let (input, writer) = std::io::pipe().map_err(at(&directory))?;

        let mut running = lock(&self.0);
        DirBuilder::new().mode(0o700).create(&directory).map_err(at(&directory))?;
        *running = Some(Running { daemon: daemon.clone(), _input: writer });
        daemon.configure(&DaemonConfig {
            listen: Some("127.0.0.1:0".to_owned()),
            extra: toml::toml! { until_input_ends = true },
            ..DaemonConfig::default()
        })?;
        daemon.start_with(|program| {
            let mut command = Command::new(program);
            command.stdin(input);
            command
        })?;
        drop(running);
        daemon.wait_for_restore_target(0)
    }
}
