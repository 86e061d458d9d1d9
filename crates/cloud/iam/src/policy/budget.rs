//! Bounds the time that one request can spend on evaluating policies and matching patterns. Tenants
//! write both, so either can be made very expensive.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::POLICY_STEPS;

/// The thread yields its processor after this many steps, about 0.1 ms. Otherwise the kernel could
/// make another account's call wait for a whole time slice of several milliseconds.
const STEPS_PER_TURN: usize = 32_768;

/// The steps of evaluation that a request has left. A step takes about as long as comparing one
/// character.
///
/// Once the budget is exhausted, comparisons stop early and report no match. Check
/// [`Self::is_exhausted`] before trusting their results.
pub struct Budget(AtomicUsize);

impl Default for Budget {
    fn default() -> Self {
        Self(AtomicUsize::new(POLICY_STEPS))
    }
}

impl Budget {
    /// Subtracts `steps`, and returns whether any steps remain.
    pub fn spend(&self, steps: usize) -> bool {
        // A separate load and store are safe, because only one task uses a budget at a time.
        let before = self.remaining();
        let remaining = before.saturating_sub(steps);
        self.0.store(remaining, Ordering::Relaxed);

        let turn = |remaining| (POLICY_STEPS - remaining) / STEPS_PER_TURN;
        if turn(remaining) != turn(before) {
            std::thread::yield_now();
        }
        remaining > 0
    }

    /// Whether no steps remain, in which case an evaluation may have stopped early.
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
