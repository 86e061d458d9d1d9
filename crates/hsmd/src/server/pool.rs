//! Thread pools for operations of more than about 100 µs, which would stall a worker's other connections.
//!
//! The threads run at normal priority, so the kernel shares the cores between long and short operations and neither class starves,
//! whatever else runs on the host. Clients are served round-robin ([`super::fair_queue`]); a client that exceeds its share of the queue
//! is answered "busy".

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::fair_queue::FairQueue;
use super::requests::{Client, ReplyRoute, advance};
use super::worker::Urgency;

type Job = (casemate_hsm::Job, ReplyRoute);

/// With this many jobs queued, replies are batched so that they share one wake-up of the worker and of the client.
const BATCH_THRESHOLD: usize = 4;
/// Bounds the CPU that a flood of logins can take.
pub(crate) const PASSWORD_THREADS: usize = 2;

#[derive(Default)]
struct Queue {
    jobs: Mutex<FairQueue<Client, Job>>,
    not_empty: Condvar,
}

pub(crate) struct Pool(Arc<Queue>);

impl Pool {
    pub(crate) fn start(name: &str, threads: usize) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        for number in 0..threads {
            let queue = Arc::clone(&queue);
            let thread = std::thread::Builder::new().name(format!("casemate-{name}-{number}"));
            thread.spawn(move || queue.work())?;
        }
        Ok(Self(queue))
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

    fn next(&self) -> Job {
        let mut jobs = self.lock();
        loop {
            if let Some(job) = jobs.pop() {
                return job;
            }
            jobs = self.not_empty.wait(jobs).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn work(&self) {
        loop {
            let (job, route) = self.next();
            let outcome = job();
            let more = self.lock().len() >= BATCH_THRESHOLD;
            advance(outcome, route, if more { Urgency::Batched } else { Urgency::Now });
        }
    }
}
