//! Resolves an HSM's host name.
//!
//! A lookup cannot be cancelled, and takes seconds if no name server answers. So it runs in a thread of its own, the
//! only kind that the client starts, and no call waits for it past its deadline. Lookups are rate-limited by their own
//! duration, and the last result stays in use until a new one arrives. It is also kept for the whole process, because a
//! worker that a server forks into a chroot has a new client and no name service.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::error::AttemptError;
use crate::unload_guard::stay_mapped;

/// The pause after a lookup, as a multiple of its duration, for a call that needs this HSM.
const URGENT_PAUSE_FACTOR: u32 = 2;
/// The same for background maintenance.
const BACKGROUND_PAUSE_FACTOR: u32 = 1_000;
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How long a call that needs this HSM waits for a lookup before it uses the cached addresses.
const TIMEOUT: Duration = Duration::from_millis(100);
/// How long it waits if there are none, before it reports that no name server answers.
const FIRST_TIMEOUT: Duration = Duration::from_secs(1);

/// The last addresses of each name. Nobody waits for this lock, because another thread may have held it at `fork`.
static KNOWN: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());
const KNOWN_MAX: usize = 1_024;

type Found = io::Result<Vec<SocketAddr>>;
/// The lookup function, which tests replace.
type Find = fn(&str) -> Found;

/// The cached addresses of one name.
#[derive(Default)]
pub(crate) struct Resolver {
    name: String,
    addresses: Vec<SocketAddr>,
    /// The lookup in progress, and its start.
    lookup: Option<(Instant, JoinHandle<(Found, Duration)>)>,
    /// When the last lookup ended, and how long it took.
    looked_up: Option<(Instant, Duration)>,
    /// Why it failed.
    cause: String,
    /// Whether a connection has failed since the last lookup.
    failed: bool,
    /// The address that worked last. Others of the same name may never answer.
    last_reached: Option<SocketAddr>,
}

fn find(name: &str) -> Found {
    name.to_socket_addrs().map(Iterator::collect)
}

fn timed(name: &str, find: Find) -> (Found, Duration) {
    let begun = Instant::now();
    let found = find(name);
    (found, begun.elapsed())
}

/// Starts a lookup thread.
fn begin(name: String, find: Find) -> io::Result<JoinHandle<(Found, Duration)>> {
    let (begins, begun) = mpsc::channel::<Infallible>();
    let thread =
        std::thread::Builder::new().name("casemate-names".to_owned()).spawn(move || {
            stay_mapped();
            drop(begins);
            // Signals are for the application's own threads.
            crate::platform::block_signals();
            timed(&name, find)
        })?;
    // The application must not unload the library before the thread has pinned it.
    let _begun = begun.recv().is_err();
    Ok(thread)
}

impl Resolver {
    /// Returns the socket addresses, most promising first, or `None` while a lookup is awaited.
    pub(crate) fn resolve(
        &mut self,
        address: &str,
        urgent: bool,
    ) -> Result<Option<Vec<SocketAddr>>, AttemptError> {
        if let Ok(number) = address.parse() {
            return Ok(Some(vec![number]));
        }
        if self.name != address {
            *self = Self { name: address.to_owned(), ..Self::default() };
        }
        if !self.collect_lookup() && self.lookup.is_none() && self.is_due(urgent) {
            self.look_up(find);
        }
        let timeout = match urgent {
            _ if self.addresses.is_empty() => FIRST_TIMEOUT,
            true => TIMEOUT,
            false => Duration::ZERO,
        };
        if let Some((begun, _)) = &self.lookup {
            if begun.elapsed() < timeout {
                return Ok(None);
            }
            "no name server answers".clone_into(&mut self.cause);
        }
        if self.addresses.is_empty() {
            let (address, cause) = (address.to_owned(), self.cause.clone());
            return Err(AttemptError::Unreachable { address, cause });
        }
        Ok(Some(self.addresses.clone()))
    }

    /// Records the address at which the HSM was reached.
    pub(crate) fn mark_reached(&mut self, last_reached: Option<SocketAddr>) {
        (self.failed, self.last_reached) = (false, last_reached);
        self.sort();
    }

    /// Records a failed connection.
    pub(crate) const fn mark_failed(&mut self) {
        self.failed = true;
    }

    /// Whether a new lookup may start. An urgent caller without any address always gets one.
    fn is_due(&self, urgent: bool) -> bool {
        let Some((at, took)) = self.looked_up else { return true };
        let factor = if urgent { URGENT_PAUSE_FACTOR } else { BACKGROUND_PAUSE_FACTOR };
        let waited = at.elapsed() >= took.saturating_mul(factor).min(PAUSE_MAX);
        if urgent { waited || self.addresses.is_empty() } else { waited && self.failed }
    }

    fn look_up(&mut self, find: Find) {
        match begin(self.name.clone(), find) {
            Ok(thread) => self.lookup = Some((Instant::now(), thread)),
            // The process may be at its thread limit.
            Err(_) => self.found(timed(&self.name, find)),
        }
    }

    /// Stores the result of a finished lookup, and returns whether there was one.
    fn collect_lookup(&mut self) -> bool {
        let ended = self.lookup.take_if(|(_, thread)| thread.is_finished());
        let found = ended.and_then(|(_, thread)| thread.join().ok());
        found.map(|found| self.found(found)).is_some()
    }

    fn found(&mut self, (found, took): (Found, Duration)) {
        let known = (!self.name.is_empty()).then(|| KNOWN.try_lock().ok()).flatten();
        match found {
            Ok(found) => {
                if let Some(mut known) = known {
                    if known.len() >= KNOWN_MAX {
                        known.pop_first();
                    }
                    known.insert(self.name.clone(), found.clone());
                }
                self.addresses = found;
            }
            Err(error) => {
                if let Some(known) = known.filter(|_| self.addresses.is_empty()) {
                    self.addresses = known.get(&self.name).cloned().unwrap_or_default();
                }
                self.cause = error.to_string();
            }
        }
        self.looked_up = Some((Instant::now(), took));
        self.failed = false;
        self.sort();
    }

    fn sort(&mut self) {
        self.addresses.sort_by_key(|address| Some(*address) != self.last_reached);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOKUP_TIME: Duration = Duration::from_millis(50);

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn two(_name: &str) -> Found {
        std::thread::sleep(LOOKUP_TIME);
        Ok(vec![at(1), at(2)])
    }

    fn nothing(_name: &str) -> Found {
        std::thread::sleep(LOOKUP_TIME);
        Err(io::ErrorKind::TimedOut.into())
    }

    fn look_up(name: &mut Resolver, find: Find) {
        name.look_up(find);
        while !name.collect_lookup() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn cached_addresses_outlive_a_failed_lookup() {
        let mut name = Resolver::default();
        assert!(name.is_due(false) && name.is_due(true));
        look_up(&mut name, two);
        name.mark_failed();
        assert!(!name.is_due(false) && !name.is_due(true), "it was looked up a moment ago");
        std::thread::sleep(LOOKUP_TIME * (URGENT_PAUSE_FACTOR + 1));
        assert!(!name.is_due(false) && name.is_due(true), "an urgent caller retries sooner");
        look_up(&mut name, nothing);
        assert_eq!(name.resolve("", false).unwrap().unwrap(), [at(1), at(2)]);
        name.mark_reached(Some(at(2)));
        assert_eq!(name.resolve("", false).unwrap().unwrap(), [at(2), at(1)]);
        assert_eq!(name.resolve("127.0.0.1:1", false).unwrap().unwrap(), [at(1)]);
    }

    #[test]
    fn a_new_client_without_a_name_service_uses_what_an_earlier_one_found() {
        let named = |name: &str| Resolver { name: name.to_owned(), ..Resolver::default() };
        look_up(&mut named("hsm.test:2223"), two);
        let [mut same, mut other] = ["hsm.test:2223", "other.test:2223"].map(named);
        look_up(&mut same, nothing);
        look_up(&mut other, nothing);
        assert_eq!((same.addresses, other.addresses), (vec![at(1), at(2)], vec![]));
    }

    #[test]
    fn only_an_urgent_caller_retries_a_name_that_never_resolved() {
        let mut name = Resolver::default();
        look_up(&mut name, nothing);
        assert!(!name.is_due(false) && name.is_due(true));
        assert!(name.resolve("", false).is_err());
    }

    #[test]
    fn a_silent_name_server_blocks_no_caller() {
        let mut name = Resolver::default();
        name.look_up(|_name| {
            std::thread::sleep(Duration::from_secs(3_600));
            Ok(Vec::new())
        });
        assert_eq!(name.resolve("", true).unwrap(), None);
        std::thread::sleep(FIRST_TIMEOUT);
        let cause = name.resolve("", true).unwrap_err().to_string();
        assert!(cause.contains("no name server answers"), "{cause}");
        name.addresses.push(at(1));
        assert_eq!(name.resolve("", true).unwrap().unwrap(), [at(1)], "the cached address is used");
    }
}
