//! Counts how real calls end.

use std::sync::atomic::{AtomicU64, Ordering};

use casemate_health::CallCounts;

/// The successes and the server errors of one kind of call.
#[derive(Default)]
pub struct CallCounter {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl CallCounter {
    /// A client's error counts as neither.
    #[inline]
    pub fn count(&self, http_status: u16) {
        match http_status {
            200 => self.succeeded.fetch_add(1, Ordering::Relaxed),
            500.. => self.failed.fetch_add(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// The calls since it was last asked.
    pub(crate) fn take(&self) -> CallCounts {
        CallCounts {
            succeeded: self.succeeded.swap(0, Ordering::Relaxed),
            failed: self.failed.swap(0, Ordering::Relaxed),
        }
    }
}
