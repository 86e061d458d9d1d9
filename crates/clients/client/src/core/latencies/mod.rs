//! Finds the HSMs that are too far away to be worth a call, from the latencies of the client's own uses of keys.
//!
//! An HSM is distant if even its quickest recent reply took longer than another HSM's average reply. A passing queue
//! does not raise the quickest reply. It does raise the average, so a distant HSM is used again once the queue at the
//! near ones costs more than the longer way.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::set::{HSMS_MAX, bit, members};

/// Differences below this come from idle threads and cold caches, not from the network.
const TOLERANCE_NS: u64 = 200_000;
/// An HSM is not judged by fewer replies, because the first ones also load the key.
const REPLIES_MIN: u32 = 3;
/// The average covers about this many replies, so that one pause of an HSM does not send calls away.
const AVERAGED_REPLIES: u32 = 32;
/// The quickest reply is that of the current and the previous window, so that an HSM can become distant.
/// A window lasts this long, and until it has [`REPLIES_MIN`] replies.
const WINDOW_MS: u64 = 3_000;
/// A distant HSM is probed with one call after the client has waited this many times that call's expected latency.
const PROBE_FACTOR: u64 = 256;
const PROBE_INTERVAL_MAX_NS: u64 = 5_000_000_000;

/// Concurrent updates may lose a sample, which is harmless.
#[derive(Default)]
struct Replies {
    /// It stops at [`AVERAGED_REPLIES`].
    count: AtomicU32,
    quickest_ns: AtomicU64,
    average_ns: AtomicU64,
    /// The value of `Latencies::waited_ns` at the last reply or probe.
    tried_ns: AtomicU64,
    window: Window,
}

#[derive(Default)]
struct Window {
    /// It stops at [`REPLIES_MIN`].
    count: AtomicU32,
    start_ms: AtomicU64,
    quickest_ns: AtomicU64,
}

impl Window {
    /// Returns the window's quickest reply if this reply is its last.
    fn record(&self, latency_ns: u64, now_ms: u64) -> Option<u64> {
        let count = (self.count.load(Relaxed) + 1).min(REPLIES_MIN);
        if count == 1 {
            self.start_ms.store(now_ms, Relaxed);
        }
        if count == 1 || latency_ns < self.quickest_ns.load(Relaxed) {
            self.quickest_ns.store(latency_ns, Relaxed);
        }
        let age_ms = now_ms.saturating_sub(self.start_ms.load(Relaxed));
        let ends = count == REPLIES_MIN && age_ms >= WINDOW_MS;
        self.count.store(if ends { 0 } else { count }, Relaxed);
        ends.then(|| self.quickest_ns.load(Relaxed))
    }
}

#[derive(Default)]
pub(super) struct Latencies {
    /// The sum of all latencies. Probes follow this clock, so they cost a busy and a quiet client the same share.
    waited_ns: AtomicU64,
    hsms: [Replies; HSMS_MAX],
}

impl Latencies {
    pub(super) fn record(&self, hsm: usize, latency: Duration, now_ms: u64) {
        let Some(replies) = self.hsms.get(hsm) else { return };
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        let waited = self.waited_ns.fetch_add(latency, Relaxed).wrapping_add(latency);
        replies.tried_ns.store(waited, Relaxed);
        let count = (replies.count.load(Relaxed) + 1).min(AVERAGED_REPLIES);
        if count == 1 || latency < replies.quickest_ns.load(Relaxed) {
            replies.quickest_ns.store(latency, Relaxed);
        }
        let (average, weight) = (replies.average_ns.load(Relaxed), u64::from(count));
        replies.average_ns.store(average - average / weight + latency / weight, Relaxed);
        replies.count.store(count, Relaxed);
        if let Some(quickest) = replies.window.record(latency, now_ms) {
            replies.quickest_ns.store(quickest, Relaxed);
            // A quiet client's average lags, and would keep a slowed HSM the best one.
            replies.average_ns.fetch_max(quickest, Relaxed);
        }
    }

    /// An HSM that returns may have moved.
    pub(super) fn forget(&self, hsm: usize) {
        if let Some(replies) = self.hsms.get(hsm) {
            replies.count.store(0, Relaxed);
            replies.window.count.store(0, Relaxed);
        }
    }

    /// Returns the HSMs of a bit set that are not distant, compared with the others in it. One always remains.
    pub(super) fn near(&self, hsms: u32) -> u32 {
        let judged = || {
            let all = members(hsms).filter_map(|hsm| Some((hsm, self.hsms.get(hsm)?)));
            all.filter(|(_, replies)| replies.count.load(Relaxed) >= REPLIES_MIN)
        };
        let best = judged().map(|(hsm, replies)| (replies.average_ns.load(Relaxed), hsm)).min();
        let Some((average, best)) = best else { return hsms };
        let limit = average.saturating_add(TOLERANCE_NS);
        let distant = judged().filter(|(_, replies)| replies.quickest_ns.load(Relaxed) > limit);
        distant.fold(hsms, |near, (hsm, _)| near & !bit(hsm)) | bit(best)
    }

    /// Whether the next call should measure a distant HSM again. Only one caller is told so.
    pub(super) fn claim_probe(&self, hsm: usize) -> bool {
        let Some(replies) = self.hsms.get(hsm) else { return false };
        let (waited, tried) = (self.waited_ns.load(Relaxed), replies.tried_ns.load(Relaxed));
        let interval = replies.quickest_ns.load(Relaxed).saturating_mul(PROBE_FACTOR);
        waited.saturating_sub(tried) >= interval.min(PROBE_INTERVAL_MAX_NS)
            && replies.tried_ns.compare_exchange(tried, waited, Relaxed, Relaxed).is_ok()
    }
}

#[cfg(test)]
mod tests;
