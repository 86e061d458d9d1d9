//! Bounds the time that a request spends on policies and patterns, which tenants write.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::POLICY_STEPS;

/// After this many steps, about 0.1 ms, the thread offers its processor to others. The kernel would
/// let another account's call wait for a whole time slice of several milliseconds.
const STEPS_PER_TURN: usize = 32_768;

/// The steps that remain. A step takes about as long as comparing one character.
///
/// Comparisons fail once it is exhausted, so their results count only while it is not.
pub struct Budget(AtomicUsize);

impl Default for Budget {
    fn default() -> Self {
        Self(AtomicUsize::new(POLICY_STEPS))
    }
}

impl Budget {
    /// Returns whether the steps were available.
    pub fn spend(&self, steps: usize) -> bool {
        // One task uses a budget at a time.
        let before = self.remaining();
        let remaining = before.saturating_sub(steps);
        self.0.store(remaining, Ordering::Relaxed);
        let turn = |remaining| (POLICY_STEPS - remaining) / STEPS_PER_TURN;
        if turn(remaining) != turn(before) {
            std::thread::yield_now();
        }
        remaining > 0
    }

    /// Whether work had to stop early.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.remaining() == 0
    }

    /// The most steps that a loop may take before it must call [`Self::spend`].
    pub(super) fn next_batch(&self) -> usize {
        self.remaining().min(STEPS_PER_TURN)
    }

    /// The steps that remain.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns to an earlier value of [`Self::remaining`], so that a decision can be repeated.
    pub fn rewind(&self, remaining: usize) {
        self.0.store(remaining, Ordering::Relaxed);
    }
}
