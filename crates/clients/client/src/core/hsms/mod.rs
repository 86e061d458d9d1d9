//! The client's view of each HSM. All calls share it, so it consists of atomics and needs no lock.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::latencies::Latencies;
use super::set::{HSMS_MAX, bit, member_at, members};

/// A thread stays with its HSM until this many requests are in flight there, or one per worker if that is more.
const AFFINITY_QUEUE_MAX: u32 = 4;
/// When all HSMs are busy, a thread moves only to a queue that is shorter by this factor: batched requests cost less.
const REBALANCE_FACTOR: u32 = 2;
/// How long a client prefers one HSM for the use of keys.
const ROTATION_MS: u64 = 250;
/// A reply this late shows that the HSM, and not the waking of threads, limits the rate.
const SLOW_REPLY: Duration = Duration::from_millis(5);
/// HSMs on one machine are balanced for this multiple of a slow reply's time, which spans the period of a CPU quota.
const BALANCING_FACTOR: u32 = 4;
const BALANCING_MAX: Duration = Duration::from_secs(1);
/// How often a healthy HSM is checked, which refreshes the membership and renews the login.
const HEALTHY_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often an HSM that refuses writes is checked.
const REFUSING_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The backoff after an HSM's first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Polling interval while no health check is due.
const IDLE_POLL_MS: u64 = 250;
/// How long a thread's claim on a due health check lasts before another thread may take it.
const CLAIM_MS: u64 = 5;
const NEVER: u64 = u64::MAX;

/// The state of one HSM.
struct HsmState {
    /// Requests in flight.
    waiting: AtomicU32,
    /// How many requests the HSM processes concurrently.
    workers: AtomicU32,
    /// When its next health check is due, in milliseconds since `Hsms::start`.
    due_ms: AtomicU64,
    /// Consecutive failures to reach it.
    failures: AtomicU32,
    /// How often it became suspect since it last answered a call.
    suspicions: AtomicU32,
}

/// The client's view of a cluster's HSMs.
pub struct Hsms {
    start: Instant,
    spread: u32,
    /// Bit set of the HSMs that can take requests.
    ready: AtomicU32,
    /// Bit set of the HSMs that refuse writes.
    refusing: AtomicU32,
    /// Bit set with the leader, if it is known.
    leading: AtomicU32,
    /// Whether all HSMs share the cores of one machine.
    shares_cores: AtomicBool,
    /// Until then, even such HSMs are balanced.
    balanced_until_ms: AtomicU64,
    arrivals: AtomicU32,
    /// No health check is due before this time.
    quiet_until_ms: AtomicU64,
    known: [HsmState; HSMS_MAX],
    latencies: Latencies,
}

/// The backoff after this many earlier failures.
fn backoff(failures: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(1 << failures.min(8)).min(BACKOFF_MAX)
}

impl Hsms {
    /// Starts with no known HSM. Clients with a different `spread` prefer different HSMs.
    #[must_use]
    pub fn new(spread: u32, now: Instant) -> Self {
        Self {
            start: now,
            spread,
            ready: AtomicU32::new(0),
            refusing: AtomicU32::new(0),
            leading: AtomicU32::new(0),
            shares_cores: AtomicBool::new(false),
            balanced_until_ms: AtomicU64::new(0),
            arrivals: AtomicU32::new(0),
            quiet_until_ms: AtomicU64::new(0),
            known: std::array::from_fn(|_| HsmState {
                waiting: AtomicU32::new(0),
                workers: AtomicU32::new(0),
                due_ms: AtomicU64::new(NEVER),
                failures: AtomicU32::new(0),
                suspicions: AtomicU32::new(0),
            }),
            latencies: Latencies::default(),
        }
    }

    fn ms(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.start).as_millis();
        u64::try_from(since).unwrap_or(NEVER - 1)
    }

    /// Schedules an HSM's next health check, and makes the HSM known.
    pub fn schedule_health_check(&self, hsm: usize, at: Instant) {
        let Some(known) = self.known.get(hsm) else { return };
        let at = self.ms(at);
        known.due_ms.store(at, Relaxed);
        self.quiet_until_ms.fetch_min(at, Relaxed);
    }

    /// Forgets an HSM that left the cluster.
    pub fn forget(&self, hsm: usize) {
        let Some(known) = self.known.get(hsm) else { return };
        known.due_ms.store(NEVER, Relaxed);
        known.failures.store(0, Relaxed);
        known.suspicions.store(0, Relaxed);
        self.ready.fetch_and(!bit(hsm), Relaxed);
        self.refusing.fetch_and(!bit(hsm), Relaxed);
        self.set_leader(hsm, false);
        self.latencies.forget(hsm);
    }

    /// Claims, for a few milliseconds, an HSM that is due for a connection, a login or a health check. If none is due,
    /// this costs one atomic load.
    pub fn due(&self, now: Instant) -> Option<usize> {
        let now = self.ms(now);
        if now < self.quiet_until_ms.load(Relaxed) {
            return None;
        }
        let due = self.known.iter().enumerate().map(|(hsm, it)| (it.due_ms.load(Relaxed), hsm));
        let (at, hsm) = due.min()?;
        if at <= now {
            self.known.get(hsm)?.due_ms.store(now + CLAIM_MS, Relaxed);
            return Some(hsm);
        }
        // Bounded, because another thread may have scheduled an earlier check meanwhile.
        self.quiet_until_ms.store(at.min(now + IDLE_POLL_MS), Relaxed);
        None
    }

    /// Records that an HSM can take requests: it is connected and logged in, or it answered.
    pub fn mark_ready(&self, hsm: usize, now: Instant) {
        let Some(known) = self.known.get(hsm) else { return };
        known.failures.store(0, Relaxed);
        if self.ready.fetch_or(bit(hsm), Relaxed) & bit(hsm) == 0 {
            self.arrivals.fetch_add(1, Relaxed);
        }
        self.schedule_health_check(hsm, now + HEALTHY_CHECK_INTERVAL);
    }

    /// Records how many requests an HSM processes concurrently.
    pub fn set_workers(&self, hsm: usize, workers: u32) {
        if let Some(known) = self.known.get(hsm) {
            known.workers.store(workers, Relaxed);
        }
    }

    fn workers(&self, hsm: usize) -> u32 {
        self.known.get(hsm).map_or(1, |known| known.workers.load(Relaxed).max(1))
    }

    /// Stops using a healthy HSM until its check at `check_at`, for example while a new login reaches it.
    pub fn suspend(&self, hsm: usize, check_at: Instant) {
        if self.ready.fetch_and(!bit(hsm), Relaxed) & bit(hsm) != 0 {
            self.schedule_health_check(hsm, check_at);
        }
    }

    /// Stops using an HSM that disconnected, fell silent or sent an invalid reply. If that repeats without an answered
    /// call in between, its check is delayed by a growing backoff.
    pub fn mark_suspect(&self, hsm: usize, check_at: Instant) {
        let Some(known) = self.known.get(hsm).filter(|_| self.is_ready(hsm)) else { return };
        let again = known.suspicions.fetch_add(1, Relaxed).checked_sub(1);
        self.suspend(hsm, check_at + again.map_or(Duration::ZERO, backoff));
    }

    /// Whether an HSM became suspect and has answered no call since. Accepting a connection does not clear that.
    #[must_use]
    pub fn is_suspect(&self, hsm: usize) -> bool {
        self.known.get(hsm).is_some_and(|known| known.suspicions.load(Relaxed) != 0)
    }

    pub(super) fn answered(&self, hsm: usize) {
        // Every call comes here, so load before storing.
        if let Some(known) = self.known.get(hsm).filter(|_| self.is_suspect(hsm)) {
            known.suspicions.store(0, Relaxed);
        }
    }

    /// Records that an HSM was unreachable, and retries it with exponential backoff. If no HSM is ready, the next
    /// untried one becomes due.
    pub fn failed(&self, hsm: usize, now: Instant) {
        let Some(known) = self.known.get(hsm) else { return };
        self.ready.fetch_and(!bit(hsm), Relaxed);
        self.latencies.forget(hsm);
        let before = known.failures.fetch_add(1, Relaxed);
        self.schedule_health_check(hsm, now + backoff(before));
        if !self.is_any_ready() {
            self.probe_next(now);
        }
    }

    /// Makes the next untried HSM due now, because none is ready and the current attempt is slow.
    pub fn probe_next(&self, now: Instant) {
        // An HSM that is due within one claim period is being tried already.
        let soon = self.ms(now).saturating_add(CLAIM_MS);
        let waits = |known: &HsmState| {
            let due = known.due_ms.load(Relaxed);
            (due != NEVER && due > soon && known.failures.load(Relaxed) == 0).then_some(due)
        };
        let next = self.known.iter().enumerate().filter_map(|(hsm, it)| Some((waits(it)?, hsm)));
        if let Some((_, hsm)) = next.min() {
            self.schedule_health_check(hsm, now);
        }
    }

    /// Whether an HSM is a member, as far as the client knows.
    #[must_use]
    pub fn is_known(&self, hsm: usize) -> bool {
        self.known.get(hsm).is_some_and(|known| known.due_ms.load(Relaxed) != NEVER)
    }

    /// Whether an HSM can take requests.
    #[must_use]
    pub fn is_ready(&self, hsm: usize) -> bool {
        self.ready.load(Relaxed) & bit(hsm) != 0
    }

    /// Whether any HSM can take requests.
    #[must_use]
    pub fn is_any_ready(&self) -> bool {
        self.ready.load(Relaxed) != 0
    }

    /// Whether more than one HSM can take requests.
    #[must_use]
    pub fn are_several_ready(&self) -> bool {
        self.ready.load(Relaxed).count_ones() > 1
    }

    /// Counts how often an HSM became ready. A change resets each thread's affinity to its last HSM.
    #[must_use]
    pub fn arrivals(&self) -> u32 {
        self.arrivals.load(Relaxed)
    }

    /// Returns the number of requests in flight at an HSM.
    #[must_use]
    pub fn waiting(&self, hsm: usize) -> u32 {
        self.known.get(hsm).map_or(0, |known| known.waiting.load(Relaxed))
    }

    /// Records whether an HSM refuses writes.
    pub fn set_refusing_writes(&self, hsm: usize, refuses: bool, now: Instant) {
        if refuses {
            self.refusing.fetch_or(bit(hsm), Relaxed);
            self.schedule_health_check(hsm, now + REFUSING_CHECK_INTERVAL);
        } else if self.is_refusing(hsm) {
            self.refusing.fetch_and(!bit(hsm), Relaxed);
        }
    }

    /// Records whether an HSM is the leader.
    pub fn set_leader(&self, hsm: usize, leads: bool) {
        if leads {
            self.leading.store(bit(hsm), Relaxed);
        } else {
            self.leading.fetch_and(!bit(hsm), Relaxed);
        }
    }

    /// Returns the leader if it is known, ready and not in the bit set `excluded`. Writes sent there need no
    /// forwarding, and share their fsyncs with all others.
    pub(super) fn leader(&self, excluded: u32) -> Option<usize> {
        members(self.leading.load(Relaxed) & self.ready.load(Relaxed) & !excluded).next()
    }

    /// Uses one HSM at a time while replies are quick, because all share one machine, as under `casemate dev`. Spreading
    /// short requests would cost a quarter of the rate, because each HSM would wake for smaller batches.
    pub fn share_cores(&self) {
        self.shares_cores.store(true, Relaxed);
    }

    /// Whether an HSM last reported that it refuses writes.
    #[must_use]
    pub fn is_refusing(&self, hsm: usize) -> bool {
        self.refusing.load(Relaxed) & bit(hsm) != 0
    }

    /// Returns the HSM whose turn it is to use keys. Each gets the same share of a client's time, so even a single thread
    /// uses all of them, and a slow one gets fewer requests. A distant HSM's turn goes to a near one, except for a rare
    /// call that measures it again.
    #[must_use]
    pub fn in_turn(&self, now: Instant) -> Option<usize> {
        let ready = self.ready.load(Relaxed);
        let turn = u64::from(self.spread) + self.ms(now) / ROTATION_MS;
        let (hsm, near) = (member_at(ready, turn)?, self.latencies.near(ready));
        if near & bit(hsm) != 0 || self.latencies.claim_probe(hsm) {
            return Some(hsm);
        }
        member_at(near, turn / u64::from(ready.count_ones()))
    }

    pub(super) fn record_key_use(&self, hsm: usize, latency: Duration, now: Instant) {
        self.latencies.record(hsm, latency, self.ms(now));
    }

    /// Like [`Self::choose`], for the use of a key: it leaves the HSM in turn only for a near one.
    pub(super) fn choose_near(
        &self,
        in_turn: Option<usize>,
        excluded: u32,
        now: Instant,
    ) -> Option<usize> {
        let near = self.latencies.near(self.ready.load(Relaxed) & !excluded);
        self.choose(in_turn, excluded | !(near | in_turn.map_or(0, bit)), false, now)
    }

    /// Returns another HSM that should survive a failure of `first`: a distant one if possible, because that is in another
    /// zone.
    #[must_use]
    pub fn choose_second(&self, first: usize) -> Option<usize> {
        let ready = self.ready.load(Relaxed);
        let others = ready & !bit(first);
        let distant = others & !self.latencies.near(ready);
        member_at(if distant == 0 { others } else { distant }, self.spread.into())
    }

    /// Like [`Self::choose`], for a read that uses no key: it leaves the thread's `last` HSM if that is distant.
    pub(super) fn choose_for_read(
        &self,
        last: Option<usize>,
        excluded: u32,
        now: Instant,
    ) -> Option<usize> {
        let near = self.latencies.near(self.ready.load(Relaxed) & !excluded);
        self.choose(last, !near, false, now)
    }

    pub(super) fn record_latency(&self, latency: Duration, now: Instant) {
        if latency >= SLOW_REPLY {
            let until = now + latency.saturating_mul(BALANCING_FACTOR).min(BALANCING_MAX);
            self.balanced_until_ms.fetch_max(self.ms(until), Relaxed);
        }
    }

    fn is_balancing(&self, now: Instant) -> bool {
        !self.shares_cores.load(Relaxed) || self.ms(now) < self.balanced_until_ms.load(Relaxed)
    }

    /// Chooses an HSM outside the bit set `excluded`: the thread's `last` one, unless another has idle workers or a
    /// much shorter queue. `writable` also excludes those that refuse writes.
    pub(super) fn choose(
        &self,
        last: Option<usize>,
        excluded: u32,
        writable: bool,
        now: Instant,
    ) -> Option<usize> {
        let refusing = if writable { self.refusing.load(Relaxed) } else { 0 };
        let ready = self.ready.load(Relaxed) & !excluded & !refusing;
        let last = last.filter(|hsm| ready & bit(*hsm) != 0);
        let stay = match last {
            Some(last) => last,
            None => member_at(ready, self.spread.into())?,
        };
        let waits = self.waiting(stay);
        if waits < self.workers(stay).max(AFFINITY_QUEUE_MAX) || !self.is_balancing(now) {
            return Some(stay);
        }
        let least = members(ready).min_by_key(|hsm| self.waiting(*hsm))?;
        let least_waits = self.waiting(least);
        let leave = least_waits < self.workers(least)
            || least_waits.saturating_mul(REBALANCE_FACTOR).saturating_add(AFFINITY_QUEUE_MAX)
                < waits;
        Some(if leave { least } else { stay })
    }

    pub(super) fn request_started(&self, hsm: usize) {
        if let Some(known) = self.known.get(hsm) {
            known.waiting.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn request_ended(&self, hsm: usize) {
        if let Some(known) = self.known.get(hsm) {
            known.waiting.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
