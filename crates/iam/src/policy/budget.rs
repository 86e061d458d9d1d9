//! Bounds the time that a request spends on policies and patterns, which tenants write.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::POLICY_STEPS;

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
        let remaining = self.remaining().saturating_sub(steps);
        self.0.store(remaining, Ordering::Relaxed);
        remaining > 0
    }

    /// Whether work had to stop early.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.remaining() == 0
    }

    pub(super) fn remaining(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
