//! Liveness and readiness probes: the daemon answers each connection to a Unix socket with one
//! line, and `casemate-hsmd --probe` turns that line into an exit code.

use std::io::{self, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_cluster::WriteHealth;

use crate::resolver;

/// The membership loop reports at least once a second.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const READY: &str = "ready";
const NOT_READY: &str = "not ready";

static SERVING: AtomicBool = AtomicBool::new(false);
static REPORT: Mutex<Option<(Instant, bool, WriteHealth)>> = Mutex::new(None);

/// What a probe asks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Whether restarting the daemon is unnecessary.
    Live,
    /// Whether it serves and counts toward its cluster's majority.
    Ready,
}

pub(crate) fn set_serving(serving: bool) {
    SERVING.store(serving, Ordering::Relaxed);
}

pub(crate) fn report(has_majority: bool, disk: WriteHealth) {
    *REPORT.lock().unwrap_or_else(PoisonError::into_inner) =
        Some((Instant::now(), has_majority, disk));
}

fn condition() -> String {
    let report = *REPORT.lock().unwrap_or_else(PoisonError::into_inner);
    let cause = match report.filter(|_| SERVING.load(Ordering::Relaxed)) {
        _ if resolver::has_exited() => return "failed: the resolver process exited".to_owned(),
        Some((at, ..)) if at.elapsed() > STALL_TIMEOUT => return "failed: stalled".to_owned(),
        _ if casemate_crypto::self_test::failure().is_some() => "a self-test failed",
        Some((_, true, WriteHealth::Ok)) => return READY.to_owned(),
        Some((_, false, WriteHealth::Ok)) => "no contact with a majority",
        Some((.., WriteHealth::Full)) => "the disk is full",
        Some((.., WriteHealth::Failed)) => "the disk failed",
        None => "starting, joining or stopping",
    };
    format!("{NOT_READY}: {cause}")
}

/// Replaces a socket that an earlier daemon left. Must run before the sandbox closes.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    let is_socket = path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

pub(crate) fn serve(listener: UnixListener) -> io::Result<()> {
    let answer = move || {
        for stream in listener.incoming() {
            if let Err(error) = stream.and_then(|mut it| it.write_all(condition().as_bytes())) {
                tracing::debug!(%error, "cannot answer a probe");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    };
    std::thread::Builder::new().name("casemate-probe".to_owned()).spawn(answer).map(drop)
}

impl Probe {
    /// Asks the daemon at `socket`; returns whether it passes, and its answer.
    pub(crate) fn ask(self, socket: &Path) -> (bool, String) {
        let answer = UnixStream::connect(socket).and_then(|stream| {
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
            io::read_to_string(stream)
        });
        let answer =
            answer.unwrap_or_else(|error| format!("no answer on {}: {error}", socket.display()));
        (answer == READY || self == Self::Live && answer.starts_with(NOT_READY), answer)
    }
}
