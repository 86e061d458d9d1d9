//! Keeps secrets out of the swap space.
//!
//! Without a limit, `mlockall` covers all present and future memory. Under a finite limit that
//! would make allocations fail, because reserved address space counts too. The daemon then locks
//! only the pages that it has written: keys are in those, wherever a library has copied them.

use std::fs::File;
use std::io::{self, Seek as _};
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::resource::{RLIM_INFINITY, Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::unistd::geteuid;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A sweep also fails if memory is unmapped meanwhile, so one failure means nothing.
const ATTEMPTS: usize = 3;

/// Bits of an entry of `/proc/self/pagemap`.
const PRESENT_OR_SWAPPED: u64 = 0b11 << 62;
const FILE_BACKED: u64 = 1 << 61;
const ENTRY_BYTES: usize = 8;
const ENTRIES_PER_READ: usize = 512;

static LOCKED: AtomicBool = AtomicBool::new(false);
static PAGES: OnceLock<Pages> = OnceLock::new();

pub(crate) fn is_locked() -> bool {
    LOCKED.load(Ordering::Relaxed)
}

/// Must run while the process is still dumpable, or it could not open its page map.
pub(crate) fn prepare() {
    let (soft, hard) = getrlimit(Resource::RLIMIT_MEMLOCK).unwrap_or_default();
    let raise = |limit: &u64| setrlimit(Resource::RLIMIT_MEMLOCK, *limit, *limit).is_ok();
    let wanted = geteuid().is_root().then_some(RLIM_INFINITY).into_iter().chain([hard]).find(raise);
    let result = match wanted.unwrap_or(soft) {
        RLIM_INFINITY => lock_all(),
        limit => Pages::open(limit).and_then(|pages| {
            drop(PAGES.set(pages));
            // One written byte of a huge page would use 2 MiB of the limit.
            Ok(nix::sys::prctl::set_thp_disable(true)?)
        }),
    };
    if let Err(error) = result {
        warn(&error);
    }
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "memory is not locked: secrets may be swapped out");
}

fn lock_all() -> io::Result<()> {
    let later = MlockAllFlags::MCL_FUTURE | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT | later)?;
    LOCKED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Under a finite limit, locks the written pages now and once a second. Called before the state is
/// loaded, so that the HSM's own secrets are locked even if the state does not fit.
pub(crate) fn start() -> io::Result<()> {
    let Some(pages) = PAGES.get() else { return Ok(()) };
    let (mut warned, mut swept_at) = (false, None);
    let mut sweep = move || {
        // The first write to a page is a fault.
        let faults = page_faults();
        if std::mem::replace(&mut swept_at, faults) == faults && faults.is_some() && is_locked() {
            return;
        }
        let result = (1..ATTEMPTS).fold(pages.lock(), |result, _| result.or_else(|_| pages.lock()));
        LOCKED.store(result.is_ok(), Ordering::Relaxed);
        if let Err(error) = result
            && !std::mem::replace(&mut warned, true)
        {
            warn(&error);
        }
    };
    sweep();
    let thread = std::thread::Builder::new().name("casemate-memlock".to_owned());
    let repeat = move || {
        loop {
            std::thread::sleep(SWEEP_INTERVAL);
            sweep();
        }
    };
    thread.spawn(repeat).map(drop)
}

fn page_faults() -> Option<libc::c_long> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).ok()?;
    Some(usage.minor_page_faults().wrapping_add(usage.major_page_faults()))
}

/// The kernel's view of this process, opened before the sandbox closes.
struct Pages {
    maps: File,
    pagemap: File,
    limit: u64,
}

impl Pages {
    fn open(limit: u64) -> io::Result<Self> {
        let (maps, pagemap) = (File::open("/proc/self/maps")?, File::open("/proc/self/pagemap")?);
        Ok(Self { maps, pagemap, limit })
    }

    fn lock(&self) -> io::Result<()> {
        let size = region::page::size();
        for run in self.written(size)? {
            let start = std::ptr::without_provenance::<u8>(run.start * size);
            // The guard would unlock the pages.
            let locked = region::lock(start, run.len() * size).map(ManuallyDrop::new);
            locked.map_err(|error| io::Error::other(error.to_string()))?;
        }
        Ok(())
    }

    /// Runs of written pages, by page number. Fails if they exceed the limit.
    fn written(&self, page_size: usize) -> io::Result<Vec<Range<usize>>> {
        (&self.maps).rewind()?;
        let mut maps = Vec::new();
        io::copy(&mut &self.maps, &mut maps)?;
        let (mut runs, mut bytes) = (Vec::<Range<usize>>::new(), 0);
        let mut entries = [[0; ENTRY_BYTES]; ENTRIES_PER_READ];
        let maps = String::from_utf8_lossy(&maps);
        for mapping in maps.lines().filter_map(|line| writable_pages(line, page_size)) {
            for first in mapping.clone().step_by(ENTRIES_PER_READ) {
                let entries = &mut entries[..ENTRIES_PER_READ.min(mapping.end - first)];
                let offset = (first * ENTRY_BYTES) as u64;
                self.pagemap.read_exact_at(entries.as_flattened_mut(), offset)?;
                for (page, _) in (first..).zip(entries).filter(|(_, entry)| is_written(**entry)) {
                    match runs.last_mut() {
                        Some(run) if run.end == page => run.end += 1,
                        _ => runs.push(page..page + 1),
                    }
                    bytes += page_size as u64;
                }
                if bytes > self.limit {
                    let limit = self.limit;
                    let cause = format!("the daemon needs more than its limit of {limit} bytes");
                    return Err(io::Error::other(cause));
                }
            }
        }
        Ok(runs)
    }
}

const fn is_written(entry: [u8; ENTRY_BYTES]) -> bool {
    let entry = u64::from_ne_bytes(entry);
    entry & PRESENT_OR_SWAPPED != 0 && entry & FILE_BACKED == 0
}

/// The page numbers of a line of `/proc/self/maps`, if it is a private, writable mapping.
fn writable_pages(line: &str, page_size: usize) -> Option<Range<usize>> {
    let (start, end) = line.split_once(" rw-p ")?.0.split_once('-')?;
    let page = |address| Some(usize::from_str_radix(address, 16).ok()? / page_size);
    // If its lowest page were locked, the main stack could not grow once the limit is reached.
    let skipped = usize::from(line.ends_with("[stack]"));
    Some(page(start)? + skipped..page(end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_pages_are_found_and_reserved_ones_are_not() {
        let size = region::page::size();
        let mut memory = vec![0_u8; 256 << 20];
        memory[4 * size] = 1;
        let runs = Pages::open(u64::MAX).unwrap().written(size).unwrap();
        let is_found = |byte: &u8| {
            let page = std::ptr::from_ref(byte).addr() / size;
            runs.iter().any(|run| run.contains(&page))
        };
        let on_stack = std::hint::black_box(7);
        assert!(is_found(&memory[4 * size]) && is_found(&on_stack));
        assert!(!is_found(&memory[128 << 20]));
        assert!(Pages::open(4_096).unwrap().written(size).is_err());
    }
}
