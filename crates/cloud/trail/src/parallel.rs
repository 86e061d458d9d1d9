//! Runs blocking requests to the store in parallel. Otherwise the store's latency would limit the
//! trail's throughput.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::Result;

/// Applies `work` to the items on up to `threads` threads, and returns the results in arbitrary
/// order. After a failure, no further item is started.
pub(crate) fn map<'a, Item: Sync, Output: Send>(
    items: &'a [Item],
    threads: usize,
    work: impl Fn(&'a Item) -> Result<Output> + Sync,
) -> Result<Vec<Output>> {
    let next = AtomicUsize::new(0);
    let worker = || -> Result<Vec<Output>> {
        let taken = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        let outputs: Result<_> = taken.map(&work).collect();
        outputs.inspect_err(|_| next.store(items.len(), Ordering::Relaxed))
    };

    thread::scope(|scope| {
        // If a thread cannot be spawned, the remaining threads do its share of the work.
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, worker).ok();
        let others = Vec::from_iter((1..threads.min(items.len())).filter_map(spawn));

        let mut outputs = worker()?;
        for other in others {
            outputs.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(outputs)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn each_item_is_done_once_and_all_threads_work_at_a_time() {
        let (items, barrier) = (Vec::from_iter(0..40), Barrier::new(8));
        let work = |item: &u8| {
            barrier.wait();
            Ok(*item)
        };
        let mut outputs = map(&items, 8, work).unwrap();
        outputs.sort_unstable();
        assert_eq!(outputs, items);
    }

    #[test]
    fn an_outage_costs_at_most_one_attempt_for_each_thread() {
        let attempts = AtomicUsize::new(0);
        let work = |(): &()| -> Result<()> {
            attempts.fetch_add(1, Ordering::Relaxed);
            Err("down".into())
        };
        assert!(map(&[(); 1000], 8, work).is_err());
        assert!(attempts.into_inner() <= 8);
    }
}
