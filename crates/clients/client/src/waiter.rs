//! Threads and tasks that wait for replies.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::task::Waker;
use std::thread::{Thread, ThreadId};

use casemate_crypto::Wiped;

use crate::sync::lock;

/// The threads of this process that are inside a call.
static ASKING: AtomicUsize = AtomicUsize::new(0);

/// The process that `ASKING` counts for. A child of `fork` has one thread, which is not inside a call.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Resets the count in a child of `fork`.
pub(crate) fn notice_fork() {
    let own = std::process::id();
    if PROCESS.swap(own, Ordering::Relaxed) != own {
        ASKING.store(0, Ordering::Relaxed);
    }
}

/// Counts a thread as inside a call until dropped.
pub(crate) struct Asking;

impl Asking {
    pub(crate) fn begin() -> Self {
        ASKING.fetch_add(1, Ordering::Relaxed);
        Self
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        ASKING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The destination of one reply.
pub(crate) struct Waiter {
    /// The thread to wake, or `None` if the reply is polled for.
    pub(crate) thread: Option<Thread>,
    /// The task that waits, if no thread does.
    pub(crate) task: Mutex<Option<Waker>>,
    pub(crate) done: AtomicBool,
    pub(crate) reply: Mutex<Option<Wiped>>,
    /// Whether the reader counted this thread in `Link::woken`.
    pub(crate) counted: AtomicBool,
}

impl Waiter {
    /// A waiter for the current thread.
    pub(crate) fn new() -> Self {
        Self { thread: Some(std::thread::current()), ..Self::polled() }
    }

    /// A waiter whose reply is polled for.
    pub(crate) const fn polled() -> Self {
        Self {
            thread: None,
            task: Mutex::new(None),
            done: AtomicBool::new(false),
            reply: Mutex::new(None),
            counted: AtomicBool::new(false),
        }
    }

    pub(crate) fn wake_task(&self) {
        let task = if self.thread.is_none() { lock(&self.task).take() } else { None };
        if let Some(task) = task {
            task.wake();
        }
    }

    /// The waiting thread, unless it is `own`.
    pub(crate) fn other_than(&self, own: ThreadId) -> Option<&Thread> {
        self.thread.as_ref().filter(|thread| thread.id() != own)
    }
}

pub(crate) fn asking() -> usize {
    ASKING.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_does_not_count_the_threads_of_its_parent() {
        notice_fork();
        let asks = Asking::begin();
        notice_fork();
        assert_eq!(asking(), 1);
        // Imitates a child's memory, where the parent's guard is never dropped.
        PROCESS.store(0, Ordering::Relaxed);
        notice_fork();
        assert_eq!(asking(), 0);
        ASKING.store(1, Ordering::Relaxed);
        drop(asks);
    }
}
