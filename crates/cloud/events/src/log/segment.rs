//! Writes the log's segments.
//!
//! A segment is a file of JSON lines with a single writer. The writer locks the file until it
//! closes the segment, which tells the archive that the segment is still in use.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use casemate_aws_wire::{Timestamp, ids};

use super::disk::{self, DiskSpace};

pub(super) const SUFFIX: &str = ".jsonl";
pub(super) const BYTES_MAX: u64 = 64 << 20;
/// The name suffix of a segment whose events must still be imported into the history.
pub(super) const IMPORT: &str = "-import";
/// The name suffix of a segment whose events reach the trail through the database instead.
pub(super) const COPY: &str = "-copy";
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Returns a unique segment name that sorts by time. `mark` is [`IMPORT`], [`COPY`] or empty.
pub(super) fn name(time: Timestamp, mark: &str) -> String {
    format!("{}{}{mark}", time.iso8601().replace(':', ""), ids::base32("-", 8))
}

/// Returns the day with which a file's name begins, as `YYYY-MM-DD`. A file without a day in its
/// name does not belong to the log.
pub(super) fn day(name: &str) -> Option<&str> {
    name.get(..10)
        .filter(|day| day.matches('-').count() == 2 && Timestamp::parse(day).is_some())
}

struct Open {
    file: File,
    length: u64,
    since: Instant,
    /// When the first line that is not yet synced was written.
    unsynced_since: Option<Instant>,
}

/// Appends to a segment, and starts a new segment when the open one is too large or too old.
pub(super) struct Writer {
    directory: PathBuf,
    lifetime: Duration,
    mark: &'static str,
    open: Option<Open>,
    failed: bool,
}

impl Writer {
    pub(super) fn new(directory: &Path, lifetime: Duration, mark: &'static str) -> Self {
        Self { directory: directory.into(), lifetime, mark, open: None, failed: false }
    }

    /// Appends all of `lines` or, on failure, none of them. After a failure, even a call without
    /// lines tries to write, which detects that the disk has recovered.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if let Some(open) = &self.open {
            // The segment is closed before it exceeds the limit. The excess would be compressed as
            // a second part, which costs the trail additional log files.
            let is_full = open.length > 0 && open.length + lines.len() as u64 > BYTES_MAX;
            if is_full || open.since.elapsed() >= self.lifetime {
                self.close()?;
            } else if open.unsynced_since.is_some_and(|at| at.elapsed() >= SYNC_DELAY) {
                self.sync()?;
            }
        }

        if lines.is_empty() && !self.failed {
            return Ok(());
        }

        let written = self.write(lines);
        self.failed = written.is_err();
        if self.failed {
            // The segment is closed so that it can be compressed, which may free enough space.
            self.open.take_if(|open| open.length > 0);
        }
        written
    }

    /// Makes the appended lines durable. If syncing fails, the segment is closed.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let synced = open.unsynced_since.take().map_or(Ok(()), |_| open.file.sync_data());
        if synced.is_err() {
            (self.open, self.failed) = (None, true);
        }
        synced
    }

    pub(super) fn close(&mut self) -> io::Result<()> {
        self.sync().map(|()| self.open = None)
    }

    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        disk::create_directory(&self.directory)?;
        let space = DiskSpace::of(&self.directory)?;
        if space.size > 0 && space.free < space.reserve() + lines.len() as u64 {
            return Err(disk::full());
        }

        let open = match &mut self.open {
            Some(open) => open,
            closed => {
                let name = name(Timestamp::now(), self.mark) + SUFFIX;
                let file = disk::create_file(&self.directory.join(name))?;
                file.lock()?;
                File::open(&self.directory)?.sync_all()?;
                closed.insert(Open { file, length: 0, since: Instant::now(), unsynced_since: None })
            }
        };

        if let Err(error) = open.file.write_all(lines) {
            return open.file.set_len(open.length).and(Err(error));
        }

        open.length += lines.len() as u64;
        open.unsynced_since.get_or_insert_with(Instant::now);
        Ok(())
    }
}
