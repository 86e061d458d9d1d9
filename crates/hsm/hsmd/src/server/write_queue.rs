//! Queues clients' writes fairly, so that one client's write does not wait behind thousands of another's.
//!
//! Below the limit, a write is proposed at once. Above it, a single task owns the queue. There is no lock, because a
//! pool thread could be preempted while holding it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use casemate_cluster::{Cluster, Done, ProposeError};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::fair_queue::FairQueue;
use super::requests::Client;

/// Concurrent proposals: enough for the current fsync and the next.
const IN_FLIGHT_MAX: usize = 1_024;

enum Event {
    /// A write that must wait: its client, the sealed command and its callback.
    Queued(Client, Vec<u8>, Done),
    /// A proposal finished while writes are queued.
    SlotFreed,
}

/// Each side updates its own counter before reading the other, with sequential consistency. So either the finishing
/// proposal sees a queued write, or the task sees the free slot.
#[derive(Default)]
struct Counts {
    in_flight: AtomicUsize,
    waiting: AtomicUsize,
}

impl Counts {
    /// Reserves a proposal slot, if one is free.
    fn reserve_slot(&self) -> bool {
        let reserved = self.in_flight.fetch_add(1, Ordering::SeqCst) < IN_FLIGHT_MAX;
        if !reserved {
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
        }
        reserved
    }
}

/// The writes of this HSM's clients. The per-connection limits bound the channel.
pub(crate) struct WriteQueue {
    cluster: Weak<Cluster>,
    counts: Arc<Counts>,
    events: UnboundedSender<Event>,
}

impl WriteQueue {
    pub(crate) fn start(cluster: &Arc<Cluster>) -> Arc<Self> {
        let (events, received) = unbounded_channel();
        let (counts, weak) = (Arc::default(), Arc::downgrade(cluster));
        let writes = Arc::new(Self { cluster: weak, counts, events });
        cluster.spawn(drain(Arc::clone(&writes), received));
        writes
    }

    /// Proposes a write when its turn comes. Never blocks.
    pub(crate) fn propose(&self, client: Client, entry: Vec<u8>, done: Done) {
        // Do not overtake queued writes, which may be the same client's.
        if self.counts.waiting.load(Ordering::SeqCst) == 0 && self.counts.reserve_slot() {
            return self.submit(entry, done);
        }
        self.counts.waiting.fetch_add(1, Ordering::SeqCst);
        if let Err(unsent) = self.events.send(Event::Queued(client, entry, done))
            && let Event::Queued(_, _, done) = unsent.0
        {
            done(Err(ProposeError::Stopping));
        }
    }

    /// Proposes a write that holds a slot.
    fn submit(&self, entry: Vec<u8>, done: Done) {
        let Some(cluster) = self.cluster.upgrade() else {
            return done(Err(ProposeError::Stopping));
        };
        let (counts, events) = (Arc::clone(&self.counts), self.events.clone());
        let ended = move |result| {
            counts.in_flight.fetch_sub(1, Ordering::SeqCst);
            if counts.waiting.load(Ordering::SeqCst) > 0 {
                // Fails only at shutdown.
                drop(events.send(Event::SlotFreed));
            }
            done(result);
        };
        cluster.propose(entry, Box::new(ended));
    }
}

async fn drain(writes: Arc<WriteQueue>, mut events: UnboundedReceiver<Event>) {
    let (counts, mut queue) = (&writes.counts, FairQueue::default());
    while let Some(event) = events.recv().await {
        if let Event::Queued(client, entry, done) = event
            && let Err((_, done)) = queue.push(&client, (entry, done))
        {
            counts.waiting.fetch_sub(1, Ordering::SeqCst);
            done(Err(ProposeError::Busy));
        }
        while queue.len() > 0 && counts.reserve_slot() {
            if let Some((entry, done)) = queue.pop() {
                writes.submit(entry, done);
            }
            counts.waiting.fetch_sub(1, Ordering::SeqCst);
        }
    }
}
