//! Keeps a future that wakes itself on its thread.
//!
//! hyper wakes its own task to hand over a request's body. Tokio takes that for a yield: it queues the task and wakes
//! another worker thread to steal it, which costs two context switches for each request.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// After this many polls in a row, other tasks get their turn.
const POLLS_MAX: usize = 3;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// Passes a wake-up on to the task, unless the task is polling the future.
struct Filter {
    state: AtomicU8,
    task: Mutex<Waker>,
}

impl Wake for Filter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
        }
    }
}

/// Polls `future` again at once if it was woken while it ran.
pub(crate) async fn repolling<F: Future>(future: F) -> F::Output {
    let filter = Arc::new(Filter { state: IDLE.into(), task: Waker::noop().clone().into() });
    let (waker, mut future) = (Waker::from(Arc::clone(&filter)), pin!(future));
    poll_fn(|context| {
        filter.task.lock().unwrap_or_else(PoisonError::into_inner).clone_from(context.waker());
        for _ in 0..POLLS_MAX {
            filter.state.swap(POLLING, Ordering::AcqRel);
            let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
            let state = &filter.state;
            if poll.is_ready()
                || state
                    .compare_exchange(POLLING, IDLE, Ordering::AcqRel, Ordering::Acquire)
                    .is_ok()
            {
                return poll;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicU8);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls once. Returns whether the future is ready, and how often the task was woken.
    fn poll(future: std::pin::Pin<&mut impl Future>, task: &Arc<Task>) -> (bool, u8) {
        let poll = future.poll(&mut Context::from_waker(&Arc::clone(task).into()));
        (poll.is_ready(), task.0.load(Ordering::Relaxed))
    }

    #[test]
    fn only_a_future_that_keeps_waking_itself_goes_back_to_the_scheduler() {
        for (mut wakes, expected) in [(POLLS_MAX - 1, (true, 0)), (POLLS_MAX, (false, 1))] {
            let future = poll_fn(|context| {
                let Some(left) = wakes.checked_sub(1) else { return Poll::Ready(()) };
                wakes = left;
                context.waker().wake_by_ref();
                Poll::Pending
            });
            assert_eq!(poll(pin!(repolling(future)), &Arc::default()), expected);
        }
    }

    #[test]
    fn a_later_wake_up_reaches_the_task_that_polled_last() {
        let kept = RefCell::new(Waker::noop().clone());
        let mut future = pin!(repolling(poll_fn(|context| {
            kept.replace(context.waker().clone());
            Poll::<()>::Pending
        })));
        for task in [Arc::default(), Arc::default()] {
            assert_eq!(poll(future.as_mut(), &task), (false, 0));
            kept.borrow().wake_by_ref();
            assert_eq!(task.0.load(Ordering::Relaxed), 1);
        }
    }
}
