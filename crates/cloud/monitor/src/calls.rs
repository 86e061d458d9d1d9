//! Counts the successes and failures of clients' API calls, which can show a fault that no probe
//! finds.

use std::sync::atomic::{AtomicU64, Ordering};

use casemate_health::CallCounts;

/// The successes and the server errors of one kind of call.
#[derive(Default)]
pub struct CallCounter {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl CallCounter {
    /// Counts a response. A client error (4xx) is neither a success nor a failure.
    #[inline]
    pub fn count(&self, http_status: u16) {
        match http_status {
            200 => self.succeeded.fetch_add(1, Ordering::Relaxed),
            500.. => self.failed.fetch_add(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// Returns the counts since the previous call, and resets them.
    pub(crate) fn take(&self) -> CallCounts {
        CallCounts {
            succeeded: self.succeeded.swap(0, Ordering::Relaxed),
            failed: self.failed.swap(0, Ordering::Relaxed),
        }
    }
}
