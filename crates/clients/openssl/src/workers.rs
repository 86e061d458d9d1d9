//! The threads that wait for an HSM while ASYNC jobs are paused. They share the process's connections.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow};

use crate::account::lock;
use crate::ffi::PerProcess;

/// Enough for 12,000 signatures a second when each takes 20 ms.
const THREADS_MAX: usize = 256;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

type Task = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Pool {
    state: Mutex<State>,
    has_task: Condvar,
}

#[derive(Default)]
struct State {
    /// Has one task for each paused job. The task of an abandoned job ends as soon as it starts.
    queue: VecDeque<Task>,
    threads: usize,
    idle: usize,
}

/// Has `task` run on another thread. Fails, and drops `task`, if the process has no such thread and cannot start one.
pub(crate) fn run(task: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    static POOL: PerProcess<Pool> = PerProcess::new();
    let pool = POOL.get();
    let mut state = lock(&pool.state);

    if state.queue.len() >= state.idle && state.threads < THREADS_MAX {
        match spawn(pool) {
            Ok(()) => state.threads += 1,
            Err(error) if state.threads == 0 => return Err(error),
            Err(_) => {}
        }
    }

    state.queue.push_back(Box::new(task));
    pool.has_task.notify_one();
    Ok(())
}

/// The new thread blocks all signals from its start, because they are meant for the program's own threads.
fn spawn(pool: &'static Pool) -> std::io::Result<()> {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    let spawned = std::thread::Builder::new().name("casemate".into()).spawn(|| work(pool));
    before.thread_set_mask()?;
    spawned.map(drop)
}

fn work(pool: &Pool) {
    loop {
        let mut state = lock(&pool.state);
        state.idle += 1;
        let waited =
            pool.has_task.wait_timeout_while(state, IDLE_TIMEOUT, |it| it.queue.is_empty());
        (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;

        let Some(task) = state.queue.pop_front() else {
            state.threads -= 1;
            return;
        };
        drop(state);
        task();
    }
}
