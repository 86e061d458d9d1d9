//! The seeds to run: the requested range, plus a replacement for each seed that tested nothing.

use std::ops::Range;

/// The seeds that have not been started.
#[derive(Debug)]
pub(crate) struct Queue {
    left: Range<u64>,
    /// How many replacements remain, so that the run ends even if no seed counts.
    spare: u64,
}

impl Queue {
    pub(crate) const fn new(seeds: Range<u64>, spare: u64) -> Self {
        Self { left: seeds, spare }
    }

    /// Appends a replacement seed.
    pub(crate) const fn add_another(&mut self) {
        if let Some(spare) = self.spare.checked_sub(1) {
            self.spare = spare;
            self.left.end = self.left.end.saturating_add(1);
        }
    }
}

impl Iterator for Queue {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.left.next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drains the queue, replacing the seeds that `is_empty` selects.
    fn played(mut queue: Queue, is_empty: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut played = Vec::new();
        while let Some(seed) = queue.next() {
            played.push(seed);
            if is_empty(seed) {
                queue.add_another();
            }
        }
        played
    }

    #[test]
    fn each_empty_seed_is_replaced() {
        assert_eq!(played(Queue::new(1..5, 9), |_| false), [1, 2, 3, 4]);
        // Seed 6 replaces seed 2, and seed 7 replaces seed 6.
        assert_eq!(played(Queue::new(1..6, 9), |seed| [2, 6].contains(&seed)).last(), Some(&7));
    }

    #[test]
    fn a_seed_can_be_added_after_the_queue_ran_empty() {
        let mut queue = Queue::new(1..2, 9);
        assert_eq!((queue.next(), queue.next()), (Some(1), None));
        queue.add_another();
        assert_eq!((queue.next(), queue.next()), (Some(2), None));
    }

    #[test]
    fn replacements_are_bounded() {
        assert_eq!(played(Queue::new(1..5, 2), |_| true), [1, 2, 3, 4, 5, 6]);
        assert_eq!(played(Queue::new(1..5, 0), |_| true), [1, 2, 3, 4]);
    }
}
