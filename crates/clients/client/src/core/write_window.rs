//! The client's half of exactly-once writes.
//!
//! Invariant: every write in flight is among this client's last `RETRY_WINDOW_REPLIES` writes. The cluster recognizes a
//! retry by its sequence number and keeps that many replies per client, so a retry finds the first reply and is never
//! applied twice. The invariant holds because `begin` refuses a write that would push the oldest unanswered one out of
//! the window.

use std::collections::BTreeSet;

use casemate_protocol::limits;

/// The writes of one client that are in flight.
#[derive(Default)]
pub struct WriteWindow {
    begun: u64,
    waiting: BTreeSet<u64>,
}

impl WriteWindow {
    /// Returns the position of a new write, or `None` if older writes must finish first.
    pub fn begin(&mut self) -> Option<u64> {
        let oldest = self.waiting.first().copied().unwrap_or(self.begun);
        let ahead = usize::try_from(self.begun - oldest).unwrap_or(usize::MAX);
        if ahead >= limits::RETRY_WINDOW_REPLIES {
            return None;
        }
        let write = self.begun;
        self.begun += 1;
        self.waiting.insert(write);
        Some(write)
    }

    /// Records that a write was answered or abandoned.
    pub fn end(&mut self, write: u64) {
        self.waiting.remove(&write);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_flight_never_leaves_the_retry_window() {
        let mut window = WriteWindow::default();
        let slow = window.begin().unwrap();
        let ahead = (0..).map_while(|_| window.begin().map(|quick| window.end(quick))).count();
        assert_eq!(ahead, limits::RETRY_WINDOW_REPLIES - 1);
        assert_eq!(window.begin(), None);
        window.end(slow);
        assert!(window.begin().is_some());
    }
}
