//! A worker: an event loop that owns its connections.
//!
//! After a request it busy-polls for some tens of microseconds, as long as that keeps finding work, because waking a
//! thread costs more than passing a signature through TLS.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_crypto::wipe;
use casemate_hsm::Answered;
use mio::{Events, Interest, Poll, Token, Waker};

use super::Shared;
use super::connection::{Connection, Reading};
use super::memory::Reservation;
use super::streak::Streak;
use crate::source_filter::Path;

/// What a new connection is built from.
pub(crate) struct Parts {
    pub(crate) stream: mio::net::TcpStream,
    pub(crate) peer: SocketAddr,
    pub(crate) path: Path,
    pub(crate) session: rustls::ServerConnection,
    pub(crate) clients: crate::client_certificates::ClientPolicy,
    /// Whether it is beyond the connection limit.
    pub(crate) surplus: bool,
}

/// A message to a worker.
pub(crate) enum Message {
    Connection(Box<Parts>),
    Answer {
        connection: u64,
        sequence: u64,
        answered: Box<Answered>,
        /// The request's memory reservation.
        held: Reservation,
    },
    Stop,
    /// Close the connections and exit.
    End,
}

/// Whether a message wakes the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Now,
    /// More replies will follow, so the worker collects them together after [`BATCH_DELAY`].
    Batched,
}

#[derive(Default)]
struct Messages {
    list: Vec<Message>,
    /// Whether any message is urgent.
    urgent: bool,
}

/// A worker's queue of messages from other threads.
pub(crate) struct Inbox {
    messages: Mutex<Messages>,
    waker: Waker,
    /// The number of replies that other threads owe.
    awaited: AtomicUsize,
}

impl Inbox {
    /// Sends a message that wakes the worker.
    pub(crate) fn send(&self, message: Message) {
        self.send_with(message, Urgency::Now);
    }

    pub(crate) fn send_with(&self, message: Message, urgency: Urgency) {
        let mut messages = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        messages.list.push(message);
        messages.urgent |= urgency == Urgency::Now;
        drop(messages);
        // Wake for every message: a pool thread that pushed an earlier one may have been preempted before waking.
        if urgency == Urgency::Now
            && let Err(error) = self.waker.wake()
        {
            tracing::error!(%error, "a worker could not be woken");
        }
    }

    /// Counts a reply that another thread will send.
    pub(crate) fn expect(&self) {
        self.awaited.fetch_add(1, Ordering::Relaxed);
    }

    fn is_awaiting(&self) -> bool {
        self.awaited.load(Ordering::Relaxed) > 0
    }

    /// Takes the messages if one is urgent, or if the batch is `due`.
    fn take(&self, due: bool) -> Vec<Message> {
        let mut messages = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        if messages.urgent || due {
            messages.urgent = false;
            return std::mem::take(&mut messages.list);
        }
        Vec::new()
    }
}

const WAKER: Token = Token(usize::MAX);
const SWEEP: Duration = Duration::from_millis(500);
/// How long a batched reply may wait: a few RSA-2048 signatures, which then share one wake-up and one write.
const BATCH_DELAY: Duration = Duration::from_millis(1);
const EVENTS: usize = 512;
/// The size of one socket read: two TLS records.
const RECEIVED_BYTES: usize = 32 << 10;

/// Decides whether to busy-poll: always if it has recently found work, otherwise occasionally.
#[derive(Default)]
struct Polling {
    /// One bit per recent attempt, set if it found work.
    found: u16,
    skipped: u8,
}

impl Polling {
    fn worth_a_try(&mut self) -> bool {
        if self.found.count_ones() >= 4 {
            return true;
        }
        self.skipped = self.skipped.wrapping_add(1);
        self.skipped.is_multiple_of(16)
    }

    fn tried(&mut self, found: bool) {
        self.found = (self.found << 1) | u16::from(found);
    }
}

pub(crate) struct Worker {
    shared: Arc<Shared>,
    poll: Poll,
    inbox: Arc<Inbox>,
    connections: BTreeMap<u64, Connection>,
    /// Connections whose turn ended with work left.
    unserved: BTreeSet<u64>,
    next: u64,
    polling: Polling,
    streak: Streak,
    /// When the inbox was last emptied.
    inbox_read: Instant,
    /// Scratch space for bytes on their way into TLS.
    received: Vec<u8>,
    /// Whether a connection was served or closed since the last [`Self::wipe`].
    needs_wipe: bool,
}

impl Worker {
    pub(crate) fn new(shared: Arc<Shared>) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        let inbox =
            Arc::new(Inbox { messages: Mutex::default(), waker, awaited: AtomicUsize::new(0) });
        Ok(Self {
            shared,
            poll,
            inbox,
            connections: BTreeMap::new(),
            unserved: BTreeSet::new(),
            next: 0,
            polling: Polling::default(),
            streak: Streak::default(),
            inbox_read: Instant::now(),
            received: vec![0; RECEIVED_BYTES],
            needs_wipe: false,
        })
    }

    pub(crate) fn inbox(&self) -> Arc<Inbox> {
        Arc::clone(&self.inbox)
    }

    /// Serves until it receives [`Message::End`].
    pub(crate) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS);
        let mut swept = Instant::now();
        let mut taken = 0;
        loop {
            if let Err(error) = self.wait(&mut events, taken == 1 && self.streak.has_one_caller())
                && error.kind() != io::ErrorKind::Interrupted
            {
                tracing::error!(%error, "a worker cannot wait for events");
                return;
            }
            taken = 0;
            for event in &events {
                if event.token() == WAKER {
                    continue;
                }
                let ends = event.is_read_closed() || event.is_error();
                let reading = if ends { Reading::ToTheEnd } else { Reading::UntilDrained };
                taken += self.serve(event.token().0 as u64, reading);
            }
            // After the new events, so that a light client never waits for a busy one's whole backlog.
            for number in std::mem::take(&mut self.unserved) {
                taken += self.serve(number, Reading::ToTheEnd);
            }
            if self.read_inbox() {
                return self.end();
            }
            if swept.elapsed() >= SWEEP {
                self.wipe(swept);
                swept = Instant::now();
                self.sweep(swept);
            }
        }
    }

    /// Waits for events. Busy-polls only for a single caller, because under load other threads need the cores.
    fn wait(&mut self, events: &mut Events, lone: bool) -> io::Result<()> {
        if !self.unserved.is_empty() {
            return self.poll.poll(events, Some(Duration::ZERO));
        }
        let bound = self.shared.limits.polling;
        // Polling would take a core from the pool.
        let is_pool_idle = || self.shared.unanswered.load(Ordering::Relaxed) == 0;
        if lone && is_pool_idle() && !bound.is_zero() && self.polling.worth_a_try() {
            let start = Instant::now();
            loop {
                self.poll.poll(events, Some(Duration::ZERO))?;
                if !events.is_empty() {
                    self.polling.tried(true);
                    return Ok(());
                }
                if start.elapsed() >= bound {
                    self.polling.tried(false);
                    break;
                }
                std::hint::spin_loop();
            }
        }
        self.poll.poll(events, Some(if self.inbox.is_awaiting() { BATCH_DELAY } else { SWEEP }))
    }

    /// Serves a connection, and returns the number of requests handled.
    // Its frame must lie below that of `run`, where `wipe` reaches it.
    #[inline(never)]
    fn serve(&mut self, number: u64, reading: Reading) -> u64 {
        self.needs_wipe = true;
        let Some(connection) = self.connections.get_mut(&number) else { return 0 };
        let (before, began) = (connection.requests(), Instant::now());
        if !connection.serve(&self.shared, &self.inbox, &mut self.received, reading) {
            self.close(number);
            return 0;
        }
        if connection.has_more() {
            self.unserved.insert(number);
        }
        let taken = connection.requests() - before;
        if taken > 0 {
            self.shared.reader.activity().took(taken);
            let now = Instant::now();
            if self.streak.record(number, taken, began..now) {
                self.shared.pool.reserve_a_core(now);
            }
        }
        taken
    }

    #[inline(never)]
    fn close(&mut self, number: u64) {
        self.needs_wipe = true;
        if let Some(mut connection) = self.connections.remove(&number) {
            connection.deregister(self.poll.registry());
            self.shared.closed(connection.is_surplus());
        }
    }

    /// Handles the inbox. Returns whether to exit.
    #[inline(never)]
    fn read_inbox(&mut self) -> bool {
        let mut end = false;
        let mut answered = Vec::new();
        let due = self.inbox_read.elapsed() >= BATCH_DELAY;
        let messages = self.inbox.take(due);
        if due || !messages.is_empty() {
            self.inbox_read = Instant::now();
        }
        for message in messages {
            match message {
                Message::Connection(parts) => self.open(*parts),
                Message::Answer { connection, sequence, answered: answer, held } => {
                    self.shared.unanswered.fetch_sub(1, Ordering::SeqCst);
                    self.inbox.awaited.fetch_sub(1, Ordering::Relaxed);
                    if let Some(open) = self.connections.get_mut(&connection) {
                        open.answer(&self.shared, sequence, *answer, &held);
                        answered.push(connection);
                    }
                }
                Message::Stop => {}
                Message::End => end = true,
            }
        }
        answered.dedup();
        for number in answered {
            let flushed = self.connections.get_mut(&number).is_some_and(Connection::flush);
            // Resume the requests that backpressure deferred.
            if flushed {
                self.serve(number, Reading::ToTheEnd);
            } else {
                self.close(number);
            }
        }
        end
    }

    fn open(&mut self, parts: Parts) {
        let number = self.next;
        self.next += 1;
        let surplus = parts.surplus;
        let mut connection = Connection::new(number, parts, &self.shared);
        let Ok(token) = usize::try_from(number) else { return };
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = connection.register(self.poll.registry(), Token(token), interest) {
            tracing::warn!(%error, "a connection could not be registered");
            self.shared.closed(surplus);
            return;
        }
        self.connections.insert(number, connection);
        self.serve(number, Reading::ToTheEnd);
    }

    /// Overwrites what the requests after `since` have left in TLS's buffers and on this thread's stack.
    fn wipe(&mut self, since: Instant) {
        if std::mem::take(&mut self.needs_wipe) {
            self.connections.values_mut().for_each(|connection| connection.wipe_received(since));
            wipe::stack();
        }
    }

    fn sweep(&mut self, now: Instant) {
        let rules = self.shared.filter.load_full();
        let over = self
            .connections
            .iter()
            .filter(|(_, it)| it.has_timed_out(now) || !it.is_admitted(&rules));
        let over: Vec<u64> = over.map(|(number, _)| *number).collect();
        for number in over {
            self.close(number);
        }
    }

    fn end(mut self) {
        for connection in self.connections.values_mut() {
            connection.send_close_notify();
        }
    }
}
