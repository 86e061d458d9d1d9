//! The queue of events that the trail does not have yet.
//!
//! Compressed segments wait in the `undelivered` folder, or in memory if the disk is full. The
//! events of changes wait in the database. One thread delivers all of them.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixSeconds;
use serde::{Deserialize, Serialize};

use super::{BACKLOG_BYTES_MAX, disk, lock};
use crate::UndeliveredEvents;

/// The suffix is not `.jsonl.gz`, so that a log collector that reads the archive's files does not
/// read these events a second time.
const SUFFIX: &str = ".gz";
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// The receiver of the queued events. `casemate-trail` implements it.
pub trait Destination: Send + Sync {
    /// Stores the events of a gzip file durably, and blocks until that is done. `name` identifies
    /// the events' origin, such as a segment. Delivering the same file again changes nothing.
    fn deliver(&self, name: &str, gzip: &[u8]) -> io::Result<()>;
}

/// Whether events reach the trail.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryState {
    /// The total size of the files that wait on the disk.
    pub bytes: u64,
    /// When the oldest waiting file was compressed.
    pub waiting_since: Option<UnixSeconds>,
    /// Why the last delivery failed.
    pub failure: Option<String>,
    /// The number of events that the trail will never get, because it was down and neither the disk
    /// nor the memory had room for them. The backup store has these events.
    pub dropped: u64,
}

/// The events that the trail does not have yet.
pub struct DeliveryQueue {
    folder: PathBuf,
    committed: UndeliveredEvents,
    pub(super) destination: Box<dyn Destination>,
    state: Mutex<DeliveryState>,
    /// The names and contents of the files for which the disk had no room.
    held: Mutex<VecDeque<(String, Vec<u8>)>>,
}

impl DeliveryQueue {
    /// Creates the queue for the event log in `directory`.
    #[must_use]
    pub fn new(
        directory: &Path,
        committed: UndeliveredEvents,
        destination: Box<dyn Destination>,
    ) -> Self {
        Self {
            folder: directory.join("undelivered"),
            committed,
            destination,
            state: Mutex::default(),
            held: Mutex::default(),
        }
    }

    /// Returns the result of the last delivery attempt, without waiting for I/O.
    #[must_use]
    pub fn state(&self) -> DeliveryState {
        lock(&self.state).clone()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}{SUFFIX}"))
    }

    /// Keeps a file in memory until the trail accepts it. If the memory limit is reached, the file
    /// is discarded and its `events` are counted as dropped.
    pub(super) fn hold(&self, name: String, gzip: Vec<u8>, events: u64) {
        let mut held = lock(&self.held);
        if held.iter().map(|(_, gzip)| gzip.len()).sum::<usize>() < BACKLOG_BYTES_MAX {
            held.push_back((name, gzip));
        } else {
            lock(&self.state).dropped += events;
        }
    }

    /// Delivers the files that are held in memory. A file stays in the queue until its delivery has
    /// succeeded, so that a concurrent drain at shutdown does not miss it.
    fn drain_memory(&self) -> io::Result<()> {
        loop {
            let first = lock(&self.held).front().cloned();
            let Some((name, gzip)) = first else { return Ok(()) };
            self.destination.deliver(&name, &gzip)?;
            lock(&self.held).retain(|(other, _)| *other != name);
        }
    }

    /// Delivers events for as long as the process runs. The events in the database are delivered
    /// only once per `interval`, so that many of them share a log file.
    pub fn run(&self, interval: Duration) -> ! {
        let mut due = Instant::now();
        loop {
            let (now, mut result) = (Instant::now(), Ok(()));
            if now >= due {
                result = self.drain_database().inspect(|()| due = now + interval);
            }

            let failure = self.drain().and(result).err().map(|error| error.to_string());
            if let (Some(error), None) = (&failure, self.state().failure) {
                tracing::warn!(error, "cannot deliver events to the trail; retrying");
            }

            let pause = if failure.is_some() { RETRY_PAUSE } else { PAUSE };
            lock(&self.state).failure = failure;
            std::thread::sleep(pause);
        }
    }

    /// Delivers the events that wait in the database.
    pub fn drain_database(&self) -> io::Result<()> {
        self.committed.deliver_to(&*self.destination)
    }

    /// Delivers the files that wait, in memory and on the disk.
    pub fn drain(&self) -> io::Result<()> {
        let from_memory = self.drain_memory();
        self.drain_folder().and(from_memory)
    }

    /// Delivers the files on the disk. Front ends that share the directory take turns by locking
    /// the folder.
    fn drain_folder(&self) -> io::Result<()> {
        if self.measure()?.is_empty() {
            return Ok(());
        }

        let folder = File::open(&self.folder)?;
        folder.lock()?;

        let mut result = Ok(());
        let mut measured = Instant::now();
        for name in self.measure()? {
            // The state is refreshed regularly, so that it shows the progress through a long
            // backlog.
            if measured.elapsed() >= MEASURE_INTERVAL {
                self.measure()?;
                measured = Instant::now();
            }

            let path = self.path(&name);
            match self.destination.deliver(&name, &fs::read(&path)?) {
                Ok(()) => fs::remove_file(&path)?,
                // A corrupt file is reported, but must not block the later files.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    result = Err(io::Error::other(format!("{}: {error}", path.display())));
                }
                Err(error) => return Err(error),
            }
        }

        self.measure().and(result)
    }

    /// Updates the state from the files that wait on the disk, and returns their names.
    fn measure(&self) -> io::Result<Vec<String>> {
        let files = disk::list(&self.folder, SUFFIX)?;
        let mut state = lock(&self.state);
        state.bytes = files.iter().map(|(_, file)| file.len()).sum();
        state.waiting_since = files.iter().map(|(_, file)| UnixSeconds(file.mtime())).min();
        Ok(files.into_iter().map(|(name, _)| name).collect())
    }
}
