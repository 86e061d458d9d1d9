//! One memory limit for everything that is cached *on use*, that is, loaded because a call needed
//! it. What is cached ahead of use has a separate limit, in `preload`.
//!
//! Each entry is charged to an owner, usually an account. When the limit is reached, the owner that
//! uses the most memory loses its oldest entry.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;

use crate::preload::memory::Memory;
use crate::{Charge, Database, Error, Result, lock};

/// The default limit, in MiB.
pub const ON_USE_MIB: u16 = 256;
/// The memory that this module's own accounting takes for each entry.
const TICKET_BYTES: usize = 256;
/// A view that has exceeded the limit is not loaded again for this long.
const OVERSIZED_PAUSE: Duration = Duration::from_secs(60);
/// A view that has exceeded the limit is reported to the operator for this long.
const OVERSIZED_REPORTED: Duration = Duration::from_secs(3600);

type Release = Box<dyn FnOnce() + Send>;

struct Entries {
    memory: Memory,
    /// The callback that drops each entry from its cache, by ticket id. Ticket ids sort by age.
    releases: HashMap<Arc<str>, Release>,
    issued: u64,
}

/// Accounts for the memory of everything that is cached on use.
pub struct OnUse {
    entries: Mutex<Entries>,
    /// The views that exceed the limit by themselves, by name: the owner, and the time of the
    /// failed load.
    oversized: Mutex<BTreeMap<String, (String, Instant)>>,
    /// Lets only one large view load at a time, because a view is charged only after its load.
    pub(crate) large_load: tokio::sync::Mutex<()>,
}

/// The receipt for an entry's charge. Dropping the ticket ends the charge.
pub struct Ticket {
    on_use: Arc<OnUse>,
    id: Arc<str>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut entries = lock(&self.on_use.entries);
        entries.memory.set(0, &self.id, None);
        let release = entries.releases.remove(&self.id);
        drop((entries, release));
    }
}

impl OnUse {
    pub(crate) fn new() -> Arc<Self> {
        let memory = Memory::new(usize::from(ON_USE_MIB) << 20);
        let entries = Mutex::new(Entries { memory, releases: HashMap::new(), issued: 0 });
        Arc::new(Self { entries, oversized: Mutex::default(), large_load: ().into() })
    }

    /// Sets the limit, which takes effect at the next [`Self::make_room`].
    pub fn set_limit(&self, bytes: usize) {
        lock(&self.entries).memory.bytes_max = bytes;
    }

    /// The limit in bytes. It is also the largest size that a single view may have.
    #[must_use]
    pub fn limit(&self) -> usize {
        lock(&self.entries).memory.bytes_max
    }

    /// The memory that is charged at present, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        lock(&self.entries).memory.bytes()
    }

    /// Adds each owner's bytes to `sums`.
    pub fn add_up(&self, sums: &mut BTreeMap<String, u64>) {
        lock(&self.entries).memory.add_up(sums);
    }

    /// Charges for a new cache entry. `release` is called if the entry must be dropped to make
    /// room. Store the ticket with the entry, and then call [`Self::make_room`].
    pub fn charge(
        self: &Arc<Self>,
        charge: Charge,
        release: impl FnOnce() + Send + 'static,
    ) -> Ticket {
        let mut entries = lock(&self.entries);
        entries.issued += 1;
        let id = Arc::<str>::from(format!("{:016x}", entries.issued));

        let charge = Charge { bytes: charge.bytes + TICKET_BYTES, expires: None, ..charge };
        entries.memory.set(0, &id, Some(charge));
        entries.releases.insert(Arc::clone(&id), Box::new(release));

        Ticket { on_use: Arc::clone(self), id }
    }

    /// Drops entries until the rest fit the limit. The caller must not hold a lock that one of the
    /// `release` callbacks takes.
    pub fn make_room(&self) {
        let mut entries = lock(&self.entries);
        let displaced = entries.memory.make_room(UnixMillis::EPOCH);
        let releases = displaced.iter().filter_map(|it| entries.releases.remove(&it.id));
        let releases = Vec::from_iter(releases);
        drop(entries);

        // A callback drops the entry's ticket, which takes the lock again.
        releases.into_iter().for_each(|release| release());
    }

    /// Maps the name of each view that has exceeded the limit in the last hour to its owner.
    #[must_use]
    pub fn oversized(&self) -> BTreeMap<String, String> {
        let mut all = lock(&self.oversized);
        all.retain(|_, (_, at)| at.elapsed() < OVERSIZED_REPORTED);
        all.iter().map(|(name, (owner, _))| (name.clone(), owner.clone())).collect()
    }

    /// Fails if the view has exceeded the limit so recently that it should not be loaded again.
    pub(crate) fn admit_view(&self, name: &str) -> Result<()> {
        let is_recent = |(_, at): &(_, Instant)| at.elapsed() < OVERSIZED_PAUSE;
        let is_refused = lock(&self.oversized).get(name).is_some_and(is_recent);
        if is_refused { Err(Error::TooLarge(name.into())) } else { Ok(()) }
    }

    pub(crate) fn refuse_view(&self, name: String, owner: &str) -> Error {
        lock(&self.oversized).insert(name.clone(), (owner.into(), Instant::now()));
        Error::TooLarge(name)
    }

    pub(crate) fn note_loaded(&self, name: &str) {
        lock(&self.oversized).remove(name);
    }
}

impl Database {
    /// The memory that all caches and views of this database share.
    #[must_use]
    pub fn on_use(&self) -> &Arc<OnUse> {
        &self.shared.on_use
    }
}
