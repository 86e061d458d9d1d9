//! Measures the machine's scheduling delay: how late a sleeping thread wakes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const SLEEP: Duration = Duration::from_millis(2);

/// The longest delay so far, in microseconds. Dropping it ends the thread.
#[derive(Debug)]
pub(crate) struct Pauses(Arc<AtomicU64>);

impl Pauses {
    pub(crate) fn watch() -> Self {
        let longest = Arc::new(AtomicU64::new(0));
        let seen = Arc::downgrade(&longest);
        std::thread::spawn(move || sleep(&seen));
        Self(longest)
    }

    pub(crate) fn longest(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

fn sleep(longest: &Weak<AtomicU64>) {
    while let Some(longest) = longest.upgrade() {
        let start = Instant::now();
        std::thread::sleep(SLEEP);
        let late = start.elapsed().saturating_sub(SLEEP).as_micros();
        longest.fetch_max(u64::try_from(late).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}
