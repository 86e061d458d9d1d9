//! How events are stored: one JSON line per call, in one file per day.
//!
//! Changes and failed calls are also copied to a directory per account, so that the event history
//! finds them without reading every tenant's cryptographic calls.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_aws_wire::Timestamp;

const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// Lines by account. Those under the empty name go to the complete log.
type Batch = BTreeMap<String, Vec<u8>>;

/// Collects events in memory. A thread appends them to `DIRECTORY/YYYY-MM-DD.jsonl`.
pub struct EventLog {
    directory: PathBuf,
    pending: Mutex<Batch>,
    /// The batch being written. What a failed write leaves here goes first the next time.
    unwritten: Mutex<Batch>,
    failing: AtomicBool,
}

impl EventLog {
    /// Creates the directory and starts the writer.
    pub fn open(directory: &Path) -> io::Result<Arc<Self>> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let log = Arc::new(Self {
            directory: directory.into(),
            pending: Mutex::default(),
            unwritten: Mutex::default(),
            failing: AtomicBool::new(false),
        });
        let weak = Arc::downgrade(&log);
        std::thread::Builder::new().name("event-log".into()).spawn(move || {
            while let Some(log) = weak.upgrade() {
                std::thread::sleep(FLUSH_INTERVAL);
                log.flush();
            }
        })?;
        Ok(log)
    }

    /// Where the files are.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Writes the pending events now.
    pub fn flush(&self) {
        let written = self.write_pending();
        if let (false, Err(error)) =
            (self.failing.swap(written.is_err(), Ordering::Relaxed), written)
        {
            tracing::error!(%error, "cannot write the event log; refusing calls");
        }
    }

    fn write_pending(&self) -> io::Result<()> {
        let mut batch = self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
        let pending =
            std::mem::take(&mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner));
        for (account, mut lines) in pending {
            batch.entry(account).or_default().append(&mut lines);
        }
        while let Some(mut entry) = batch.first_entry() {
            let directory = self.directory.join(entry.key());
            if !entry.key().is_empty() && !directory.exists() {
                // Another front end may have created it meanwhile.
                let created = DirBuilder::new().mode(0o700).create(&directory);
                created.or_else(|error| if directory.exists() { Ok(()) } else { Err(error) })?;
            }
            let path = directory.join(format!("{:.10}.jsonl", Timestamp::now().iso8601()));
            let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
            let written = file.write(entry.get())?;
            entry.get_mut().drain(..written);
            if entry.get().is_empty() {
                entry.remove();
            }
        }
        Ok(())
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing.load(Ordering::Relaxed)
    }

    /// Stores an event, which is one JSON object. A notable event is a change or a failed call.
    pub(crate) fn store(&self, account: &str, notable: bool, event: &[u8]) {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        for name in [""].into_iter().chain((notable && !account.is_empty()).then_some(account)) {
            let lines = pending.entry(name.into()).or_default();
            lines.extend_from_slice(event);
            lines.push(b'\n');
        }
    }
}
