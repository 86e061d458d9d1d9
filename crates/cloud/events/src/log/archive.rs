//! Compresses the log's closed segments, ships them to the backup store and prunes old files.
//!
//! This work is done in periodic sweeps over the event directory. Each step can safely be repeated
//! after a crash.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read as _, Write};
use std::num::NonZeroU16;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::{Timestamp, UnixMillis, UnixSeconds};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::credentials::hide_credentials;
use super::disk::{self, DiskSpace};
use super::gzip;
use super::retention::{self, Limits, Stored};
use super::{DeliveryQueue, EventLog, EventSettings, ExpiryClock, lock, segment};
use crate::tasks;

const SUFFIX: &str = ".jsonl.gz";
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Listing all files is slow, so a front end with nothing to archive does it only this often.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
const STORE_PRUNE_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The most files that one sweep ships, so that a long backlog does not delay compression and
/// pruning.
const SHIPPED_PER_SWEEP: usize = 50;
/// How long an empty segment, or a daily file of version 0.3, must be unmodified before it is
/// archived. A writer may be about to lock the former, and version 0.3 wrote without locks.
const QUIET: Duration = Duration::from_secs(60);
/// When a larger file is imported into the history, its successful reads are left out. Only version
/// 0.3 wrote such files.
const IMPORT_ALL_BYTES_MAX: u64 = 256 << 20;
const READ_BYTES: usize = 256 << 10;

/// The backup store, which keeps compressed events on another machine. All methods block.
pub trait EventStore: Send + Sync {
    /// Stores a gzip file durably. Storing a name again changes nothing.
    fn put(&self, name: &str, gzip: Vec<u8>) -> io::Result<()>;

    /// Lists the folders. Each folder holds the files of one day.
    fn folders(&self) -> io::Result<Vec<String>>;

    /// Deletes the files of a folder.
    fn delete_folder(&self, folder: &str) -> io::Result<()>;
}

/// The state of the compressed files in the event directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveState {
    /// The total size of the compressed files.
    pub bytes: u64,
    /// When the oldest file that has not been shipped was compressed.
    pub unshipped_since: Option<UnixSeconds>,
    /// Why the last sweep failed.
    pub failure: Option<String>,
}

/// The background task that compresses, ships and prunes the files of an event directory.
pub struct Archive {
    log: Arc<EventLog>,
    settings: EventSettings,
    store: Option<Box<dyn EventStore>>,
    trail: Option<Arc<DeliveryQueue>>,
    clock: ExpiryClock,
    runtime: Handle,
    state: Mutex<ArchiveState>,
}

/// Returns a file's name in the store, which has a folder for each day.
fn store_name(name: &str) -> String {
    format!("{name:.10}/{name}")
}

/// Version 0.3 recorded the signatures of presigned requests, which must not leave this disk.
fn without_credentials(lines: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(lines)
        .split_inclusive('\n')
        .map(hide_credentials)
        .collect::<String>()
        .into()
}

fn is_due(last: Option<Instant>, interval: Duration) -> bool {
    last.is_none_or(|last| last.elapsed() >= interval)
}

impl Archive {
    /// Creates the archive of `log`. `store` is ignored if the settings turn shipping off.
    #[must_use]
    pub fn new(
        log: Arc<EventLog>,
        settings: EventSettings,
        store: Option<Box<dyn EventStore>>,
        clock: ExpiryClock,
        runtime: Handle,
    ) -> Self {
        let store = store.filter(|_| settings.ship);
        Self { log, settings, store, trail: None, clock, runtime, state: Mutex::default() }
    }

    /// Makes the archive also queue each compressed segment for the trail.
    #[must_use]
    pub fn with_trail(self, trail: Option<Arc<DeliveryQueue>>) -> Self {
        Self { trail, ..self }
    }

    /// Returns the result of the last sweep, without waiting for I/O.
    #[must_use]
    pub fn state(&self) -> ArchiveState {
        lock(&self.state).clone()
    }

    /// Sweeps for as long as the process runs.
    pub fn run(&self) -> ! {
        let (mut listed, mut store_pruned) = (None, None);
        let mut prune_pause = STORE_PRUNE_INTERVAL;
        loop {
            let last = self.state();
            let behind = last.failure.is_some()
                || self.log.state().failure.is_some()
                || self.store.is_some() && last.unshipped_since.is_some();
            let list = behind || is_due(listed, LIST_INTERVAL);
            listed = if list { Some(Instant::now()) } else { listed };

            let failure = self.sweep(list).err().map(|error| error.to_string());
            if let (Some(error), None) = (&failure, &last.failure) {
                tracing::warn!(error, "cannot archive events; retrying");
            }

            // Pruning the store waits until the clock is trusted, which it is not right after a
            // start. An earlier attempt would delete nothing, and delay the next one by hours.
            if list
                && failure.is_none()
                && is_due(store_pruned, prune_pause)
                && (self.clock)().is_some()
            {
                store_pruned = Some(Instant::now());
                let pruned = self.prune_store();
                tasks::note("delete old events from the backup store", &pruned);
                prune_pause = tasks::pause(&pruned, STORE_PRUNE_INTERVAL);
            }

            let pause = if failure.is_some() { RETRY_PAUSE } else { SWEEP_PAUSE };
            lock(&self.state).failure = failure;
            std::thread::sleep(pause);
        }
    }

    /// Sends the events that could not be written to the disk directly to the store and the trail.
    ///
    /// The log forgets the events once either destination has them, because a retry would duplicate
    /// them there. If only the store took them, they wait for the trail in memory.
    pub fn ship_backlog(&self) -> io::Result<()> {
        if self.store.is_none() && self.trail.is_none() {
            return Ok(());
        }

        self.log.ship_backlog(|lines| {
            let (name, gzip) = (segment::name(Timestamp::now(), ""), gzip::compress(lines)?);
            let delivered =
                self.trail.as_ref().map(|it| (it, it.destination.deliver(&name, &gzip)));
            let shipped = self.store.as_ref().map(|it| it.put(&store_name(&name), gzip.clone()));

            match (delivered, shipped) {
                (Some((trail, Err(_))), Some(Ok(()))) => {
                    let events = lines.iter().filter(|byte| **byte == b'\n').count();
                    trail.hold(name, gzip, events as u64);
                    Ok(())
                }
                (Some((_, delivered)), _) => delivered,
                (None, shipped) => shipped.unwrap_or(Ok(())),
            }
        })
    }

    /// Delivers all events on this disk to the trail now, including those of the open segment. Does
    /// nothing if there is no trail.
    pub fn deliver_now(&self) -> io::Result<()> {
        let Some(trail) = &self.trail else { return Ok(()) };
        drop(self.compress_now()?);
        trail.drain()
    }

    /// Ships all events on this disk to the backup store now, including those of the open segment.
    /// Does nothing if there is no store.
    pub fn ship_now(&self) -> io::Result<()> {
        if self.store.is_none() {
            return Ok(());
        }
        let _lock = self.compress_now()?;
        while !self.files(false)?.is_empty() {
            self.ship()?;
        }
        Ok(())
    }

    /// Closes this process's segments and compresses all closed ones. Returns the directory's
    /// handle, which holds the directory's lock until it is dropped.
    fn compress_now(&self) -> io::Result<File> {
        self.log.close_segment()?;
        let directory = File::open(self.log.directory())?;
        directory.lock()?;
        self.compress_closed_segments().map(|_| directory)
    }

    /// Compresses the closed segments. If there were any, or if `list` is set, it also ships,
    /// prunes and measures the compressed files.
    ///
    /// A failed step does not stop the later steps, because they may free the space that it needs.
    pub(super) fn sweep(&self, list: bool) -> io::Result<()> {
        let mut results = vec![self.ship_backlog()];

        // Of the front ends that share the directory, only the holder of its lock changes files.
        let directory = File::open(self.log.directory())?;
        let has_lock = directory.try_lock().is_ok();
        let compressed = if has_lock { self.compress_closed_segments() } else { Ok(false) };

        if list || !matches!(compressed, Ok(false)) {
            if has_lock {
                results.extend([self.ship(), self.prune()]);
            }
            results.push(self.measure());
        }
        results.into_iter().chain([compressed.map(drop)]).collect()
    }

    fn folder(&self, shipped: bool) -> PathBuf {
        self.log.directory().join(if shipped { "shipped" } else { "archive" })
    }

    fn path(&self, name: &str, shipped: bool) -> PathBuf {
        self.folder(shipped).join(format!("{name}{SUFFIX}"))
    }

    fn files(&self, shipped: bool) -> io::Result<Vec<(String, fs::Metadata)>> {
        let mut files = disk::list(&self.folder(shipped), SUFFIX)?;
        files.retain(|(name, _)| segment::day(name).is_some());
        Ok(files)
    }

    /// Compresses and deletes each segment that no writer has locked. Returns whether it found
    /// work.
    fn compress_closed_segments(&self) -> io::Result<bool> {
        let path = |name: &str| self.log.directory().join(format!("{name}{}", segment::SUFFIX));
        let mut result = Ok(false);
        for (name, metadata) in disk::list(self.log.directory(), segment::SUFFIX)? {
            let Some(day) = segment::day(&name) else { continue };
            let daily = name == day;
            let quiet = metadata.modified()?.elapsed().is_ok_and(|age| age >= QUIET);
            if (daily || metadata.len() == 0) && !quiet {
                continue;
            }

            let compressed = if let Some(start) = Timestamp::parse(day).filter(|_| daily) {
                // This is a daily file of version 0.3. It first gets a unique name, because a front
                // end of that version may create a file of the old name again.
                fs::rename(path(&name), path(&segment::name(start, segment::IMPORT))).map(|()| true)
            } else {
                File::open(path(&name)).and_then(|file| {
                    if file.try_lock().is_err() {
                        return Ok(false);
                    }
                    self.compress_segment(&name, &file)?;
                    fs::remove_file(path(&name)).map(|()| true)
                })
            };

            let compressed =
                compressed.map_err(|error| io::Error::other(format!("{name}: {error}")));
            result = result.and_then(|any| Ok(compressed? || any));
        }
        result
    }

    /// Compresses a segment into one or more parts of bounded size. Each part ends with a whole
    /// line.
    fn compress_segment(&self, segment: &str, file: &File) -> io::Result<()> {
        let is_import = segment.ends_with(segment::IMPORT);
        let trail = self.trail.as_ref().filter(|_| !segment.ends_with(segment::COPY));
        let import_all = file.metadata()?.len() <= IMPORT_ALL_BYTES_MAX;
        let mut reader = BufReader::with_capacity(READ_BYTES, file);

        for part in 0_u32.. {
            if reader.fill_buf()?.is_empty() {
                break;
            }
            let name = format!("{segment}.{part:04}");
            if [true, false].into_iter().any(|shipped| self.path(&name, shipped).exists()) {
                copy_part(&mut reader, &mut io::sink())?;
                continue;
            }

            let mut encoder = gzip::encoder();
            if let Some(history) = self.log.history.as_ref().filter(|_| is_import) {
                let mut lines = Vec::new();
                copy_part(&mut reader, &mut lines)?;
                lines = without_credentials(&lines);
                let import = history.import(&name, part, &lines, import_all);
                self.runtime.block_on(import).map_err(io::Error::other)?;
                encoder.write_all(&lines)?;
            } else {
                copy_part(&mut reader, &mut encoder)?;
            }
            let compressed = encoder.finish()?;

            // The trail's copy is written first. A part that the archive already has is skipped
            // after a crash, so the other order could lose it for the trail.
            if let Some(trail) = trail {
                self.write(&trail.path(&name), &compressed)
                    .or_else(|_| trail.destination.deliver(&name, &compressed))?;
            }

            match (self.write(&self.path(&name, false), &compressed), &self.store) {
                (Err(_), Some(store)) => store.put(&store_name(&name), compressed)?,
                (written, _) => written?,
            }
        }
        Ok(())
    }

    /// Writes a compressed part. The part may use half of the disk's reserve, because deleting the
    /// segment afterwards frees more than that.
    fn write(&self, path: &Path, compressed: &[u8]) -> io::Result<()> {
        let space = DiskSpace::of(self.log.directory())?;
        if space.size > 0 && space.free < space.reserve() / 2 + compressed.len() as u64 {
            return Err(disk::full());
        }
        disk::write_file(path, compressed)
    }

    fn ship(&self) -> io::Result<()> {
        let Some(store) = &self.store else { return Ok(()) };
        for (name, _) in self.files(false)?.into_iter().take(SHIPPED_PER_SWEEP) {
            let path = self.path(&name, false);
            store.put(&store_name(&name), fs::read(&path)?)?;
            // On a full disk even the rename can fail. The store has the file, so it is deleted
            // then.
            disk::create_directory(&self.folder(true))
                .and_then(|()| fs::rename(&path, self.path(&name, true)))
                .or_else(|_| fs::remove_file(&path))?;
        }
        Ok(())
    }

    /// Returns the earliest day whose files have not expired, as `YYYY-MM-DD`. Nothing expires
    /// while the clock is not trusted.
    fn first_day(&self, days: NonZeroU16) -> String {
        let retention = Duration::from_hours(24 * u64::from(days.get()));
        let first = (self.clock)().map_or(UnixMillis::EPOCH, |now| now.0 - retention);
        format!("{:.10}", Timestamp(first).iso8601())
    }

    fn prune(&self) -> io::Result<()> {
        let mut files = Vec::new();
        for shipped in [true, false] {
            let stored = |(name, it): (_, fs::Metadata)| Stored { name, bytes: it.len(), shipped };
            files.extend(self.files(shipped)?.into_iter().map(stored));
        }

        let space = DiskSpace::of(self.log.directory())?;
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let over_limit = bytes.saturating_sub(u64::from(self.settings.max_mib.get()) << 20);
        let limits = Limits {
            first_day: self.first_day(self.settings.retention_days),
            excess_bytes: over_limit.max((2 * space.reserve()).saturating_sub(space.free)),
            prune_unshipped: self.settings.prune_unshipped,
        };

        for file in retention::select(&files, &limits) {
            fs::remove_file(self.path(&file.name, file.shipped))?;
            if !file.shipped {
                tracing::info!(file = file.name, "pruned events that were not shipped");
            }
        }
        Ok(())
    }

    fn measure(&self) -> io::Result<()> {
        let (shipped, unshipped) = (self.files(true)?, self.files(false)?);
        let mut state = lock(&self.state);
        state.bytes = shipped.iter().chain(&unshipped).map(|(_, file)| file.len()).sum();
        state.unshipped_since = unshipped.iter().map(|(_, file)| UnixSeconds(file.mtime())).min();
        Ok(())
    }

    pub(super) fn prune_store(&self) -> io::Result<()> {
        let (Some(store), Some(days)) = (&self.store, self.settings.store_days) else {
            return Ok(());
        };
        let first_day = self.first_day(days);
        let expired = |name: &&String| segment::day(name).is_some_and(|day| *day < *first_day);
        store.folders()?.iter().filter(expired).try_for_each(|name| store.delete_folder(name))
    }
}

/// Copies up to a segment's maximum size, and then the rest of the current line.
fn copy_part(reader: &mut impl BufRead, to: &mut impl Write) -> io::Result<()> {
    io::copy(&mut reader.take(segment::BYTES_MAX), to)?;
    let mut rest_of_line = Vec::new();
    reader.take(segment::BYTES_MAX).read_until(b'\n', &mut rest_of_line)?;
    to.write_all(&rest_of_line)
}
