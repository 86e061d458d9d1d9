//! Tests poll for a condition instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// Generous, because other tests load the machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value.
///
/// # Panics
/// On timeout, with `what` as the message.
pub fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "{what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
