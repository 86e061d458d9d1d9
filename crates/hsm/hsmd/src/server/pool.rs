//! Thread pools for operations of more than about 100 µs, which would stall a worker's other connections.
//!
//! The threads run at normal priority, so the kernel shares the cores between long and short operations and neither class starves,
//! whatever else runs on the host. Clients are served round-robin ([`super::fair_queue`]); a client that exceeds its share of the queue
//! is answered "busy".
//!
//! The kernel shares a core in slices of milliseconds, which a single caller on this machine would often wait for. While there is one,
//! the pool leaves it a core.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::fair_queue::FairQueue;
use super::requests::{Client, ReplyRoute, advance};
use super::worker::Urgency;

type Job = (casemate_hsm::Job, ReplyRoute);

/// With this many jobs queued, replies are batched so that they share one wake-up of the worker and of the client.
const BATCH_THRESHOLD: usize = 4;
/// Bounds the CPU that a flood of logins can take.
pub(crate) const PASSWORD_THREADS: usize = 2;
const RESERVATION: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Queue {
    jobs: Mutex<FairQueue<Client, Job>>,
    not_empty: Condvar,
    /// One thread takes no further job before this time.
    reserved_until: Mutex<Option<Instant>>,
}

pub(crate) struct Pool(Arc<Queue>);

impl Pool {
    pub(crate) fn start(name: &str, threads: usize) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        for number in 0..threads {
            let queue = Arc::clone(&queue);
            let thread = std::thread::Builder::new().name(format!("casemate-{name}-{number}"));
            thread.spawn(move || queue.work(number == 1))?;
        }
        Ok(Self(queue))
    }

    /// Leaves a core to short requests for a moment, unless the pool has only one thread.
    pub(crate) fn reserve_a_core(&self, now: Instant) {
        *self.0.reserved_until() = Some(now + RESERVATION);
    }

    /// Queues a job, or returns it if its client has too many queued.
    pub(crate) fn submit(&self, job: Job) -> Result<(), Job> {
        let client = job.1.client;
        self.0.lock().push(&client, job)?;
        self.0.not_empty.notify_one();
        Ok(())
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, FairQueue<Client, Job>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reserved_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reservation_left(&self) -> Option<Duration> {
        self.reserved_until().and_then(|until| until.checked_duration_since(Instant::now()))
    }

    fn next(&self) -> Job {
        let mut jobs = self.lock();
        loop {
            if let Some(job) = jobs.pop() {
                return job;
            }
            jobs = self.not_empty.wait(jobs).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn work(&self, gives_way: bool) {
        loop {
            while gives_way && let Some(left) = self.reservation_left() {
                std::thread::sleep(left);
            }
            let (job, route) = self.next();
            let outcome = job();
            let more = self.lock().len() >= BATCH_THRESHOLD;
            advance(outcome, route, if more { Urgency::Batched } else { Urgency::Now });
            casemate_crypto::wipe::stack();
        }
    }
}
