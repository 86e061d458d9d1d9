//! One limit on the memory of all that is cached on use, as opposed to ahead of use.
//!
//! When it is reached, the owner that has the most gives up its oldest entry.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;

use crate::preload::memory::Memory;
use crate::{Charge, Database, Error, Result, lock};

/// The default limit, in MiB.
pub const ON_USE_MIB: u16 = 256;
/// What this module needs for an entry.
const TICKET_BYTES: usize = 256;
/// For this long, a view that has exceeded the limit is not loaded again.
const OVERSIZED_PAUSE: Duration = Duration::from_secs(60);
const OVERSIZED_REPORTED: Duration = Duration::from_secs(3600);

type Release = Box<dyn FnOnce() + Send>;

struct Entries {
    memory: Memory,
    /// By the ids of their tickets, which sort by age.
    releases: HashMap<Arc<str>, Release>,
    issued: u64,
}

/// The memory for what is cached on use.
pub struct OnUse {
    entries: Mutex<Entries>,
    /// The owner of each view that exceeds the limit by itself, and when it was last loaded.
    oversized: Mutex<BTreeMap<String, (String, Instant)>>,
    /// Large views are loaded one at a time, because they are charged only afterwards.
    pub(crate) large_load: tokio::sync::Mutex<()>,
}

/// Keeps an entry charged until it is dropped.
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

    /// It applies from the next [`Self::make_room`].
    pub fn set_limit(&self, bytes: usize) {
        lock(&self.entries).memory.bytes_max = bytes;
    }

    /// In bytes. No single view can be larger either.
    #[must_use]
    pub fn limit(&self) -> usize {
        lock(&self.entries).memory.bytes_max
    }

    /// The sum of the charges.
    #[must_use]
    pub fn bytes(&self) -> usize {
        lock(&self.entries).memory.bytes()
    }

    /// Adds each owner's bytes to `sums`.
    pub fn add_up(&self, sums: &mut BTreeMap<String, u64>) {
        lock(&self.entries).memory.add_up(sums);
    }

    /// Enters an entry, which `release` drops. Store the ticket with it, and then call
    /// [`Self::make_room`].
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

    /// Releases entries until the rest fits. The caller must hold no lock that a release takes.
    pub fn make_room(&self) {
        let mut entries = lock(&self.entries);
        let displaced = entries.memory.make_room(UnixMillis::EPOCH);
        let releases = displaced.iter().filter_map(|it| entries.releases.remove(&it.id));
        let releases = Vec::from_iter(releases);
        drop(entries);
        releases.into_iter().for_each(|release| release());
    }

    /// The owners of the views that have lately exceeded the limit by themselves, by their names.
    #[must_use]
    pub fn oversized(&self) -> BTreeMap<String, String> {
        let mut all = lock(&self.oversized);
        all.retain(|_, (_, at)| at.elapsed() < OVERSIZED_REPORTED);
        all.iter().map(|(name, (owner, _))| (name.clone(), owner.clone())).collect()
    }

    /// Fails if a load of the view has just failed for its size.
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
