//! Load counters for the status and for metrics. No decision depends on them.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters that the daemon's workers update.
#[derive(Default)]
pub struct Activity {
    connections: AtomicU64,
    requests: AtomicU64,
    leaf_end: AtomicU64,
}

impl Activity {
    /// Records that a connection was opened.
    pub fn opened(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a connection was closed.
    pub fn closed(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records received requests. Call it for a batch at a time, because all workers share the counter.
    pub fn took(&self, requests: u64) {
        self.requests.fetch_add(requests, Ordering::Relaxed);
    }

    /// Records the TLS leaf certificate's expiry, in seconds since 1970.
    pub(crate) fn set_leaf_end(&self, end: u64) {
        self.leaf_end.store(end, Ordering::Relaxed);
    }

    pub(crate) fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    pub(crate) fn leaf_end(&self) -> u64 {
        self.leaf_end.load(Ordering::Relaxed)
    }
}
