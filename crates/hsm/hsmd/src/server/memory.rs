//! The memory budget for large messages, across all connections.
//!
//! Small messages are not counted, so a signature touches no shared counter. The limits on connections and requests in
//! flight bound those.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The total budget: twelve messages of the maximum size.
const HELD_MAX: usize = 768 << 20;
/// Messages from this size on are counted.
const LARGE: usize = 64 << 10;

/// The bytes reserved so far.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<AtomicUsize>);

/// A reservation, released on drop. A small message's is empty.
#[derive(Default)]
pub(crate) struct Reservation {
    memory: Option<Memory>,
    bytes: usize,
}

impl Reservation {
    /// Resizes the reservation for a message of `bytes`. Returns whether the budget allows it.
    pub(crate) fn resize(&mut self, memory: &Memory, bytes: usize) -> bool {
        let wanted = if bytes < LARGE { 0 } else { bytes };
        if wanted == self.bytes {
            return true;
        }
        let memory = self.memory.get_or_insert_with(|| memory.clone());
        if let Some(more) = wanted.checked_sub(self.bytes) {
            let before = memory.0.fetch_add(more, Ordering::Relaxed);
            if before.saturating_add(more) > HELD_MAX {
                memory.0.fetch_sub(more, Ordering::Relaxed);
                return false;
            }
        } else {
            memory.0.fetch_sub(self.bytes - wanted, Ordering::Relaxed);
        }
        self.bytes = wanted;
        true
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(memory) = &self.memory {
            memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_bounded_and_released() {
        let memory = Memory::default();
        let mut small = Reservation::default();
        assert!(small.resize(&memory, LARGE - 1));
        assert_eq!(small.bytes(), 0);
        let mut large = Reservation::default();
        assert!(large.resize(&memory, HELD_MAX));
        assert!(!small.resize(&memory, LARGE));
        assert_eq!(small.bytes(), 0);
        assert!(large.resize(&memory, HELD_MAX - LARGE));
        assert!(small.resize(&memory, LARGE));
        drop(large);
        assert_eq!(memory.0.load(Ordering::Relaxed), LARGE);
        drop(small);
        assert_eq!(memory.0.load(Ordering::Relaxed), 0);
    }
}
