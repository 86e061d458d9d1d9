//! A request in flight. Its reply is awaited or polled for, and dropping it leaves nothing behind.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use casemate_crypto::Wiped;
use casemate_protocol::messages::Request;

use super::frames::append;
use super::state::Link;
use crate::error::AttemptError;
use crate::platform::READABLE;
use crate::sync::lock;
use crate::waiter::Waiter;

/// How long a frame is left for another thread to write. Woken threads write within tens of microseconds, but one that
/// is not scheduled must not block the others.
const DEFERRED_WRITE_TIMEOUT: Duration = Duration::from_millis(1);

/// A request in flight.
pub(crate) struct Pending {
    link: Arc<Link>,
    sequence: u64,
    pub(super) waiter: Arc<Waiter>,
    /// Whether its frame was the first one left for another thread to write.
    deferred: bool,
    replied: bool,
}

impl Link {
    /// Sends a request that this thread will wait for. Returns by `until` even if the socket is full.
    pub(crate) fn ask(
        self: Arc<Self>,
        sequence: u64,
        request: &Request,
        until: Instant,
    ) -> Result<Pending, AttemptError> {
        let (mut pending, first) = self.enqueue(sequence, request, Waiter::new())?;
        // Threads that were just woken are about to send too, and the last of them writes for all. Only the first
        // thread that leaves a frame sets a timer in case they do not.
        let deferred = pending.link.woken.load(Ordering::SeqCst) > 0;
        if !deferred {
            pending.link.send(until);
        }
        pending.deferred = deferred && first;
        Ok(pending)
    }

    /// Sends a request without blocking. Any thread may poll for its reply later.
    pub(crate) fn ask_detached(
        self: Arc<Self>,
        sequence: u64,
        request: &Request,
    ) -> Result<Pending, AttemptError> {
        let (pending, _first) = self.enqueue(sequence, request, Waiter::polled())?;
        pending.link.send(Instant::now());
        Ok(pending)
    }

    /// Sends a request whose reply is of no interest. Returns whether the socket has accepted it.
    pub(crate) fn tell(self: Arc<Self>, sequence: u64, request: &Request) -> bool {
        self.ask_detached(sequence, request).is_ok_and(|pending| pending.link.has_sent_all())
    }

    /// Sends a request and waits for its reply.
    pub(crate) fn round_trip(
        self: &Arc<Self>,
        sequence: u64,
        request: &Request,
        deadline: Instant,
    ) -> Result<Wiped, AttemptError> {
        let mut pending = Arc::clone(self).ask(sequence, request, deadline)?;
        let late = || Err(AttemptError::Late { address: self.address.clone() });
        pending.wait(deadline).unwrap_or_else(late)
    }

    /// Queues a request. Also returns whether the queue was empty before.
    pub(super) fn enqueue(
        self: Arc<Self>,
        sequence: u64,
        request: &Request,
        waiter: Waiter,
    ) -> Result<(Pending, bool), AttemptError> {
        let waiter = Arc::new(waiter);
        lock(&self.waiters).insert(sequence, Arc::clone(&waiter));
        let pending = Pending { link: self, sequence, waiter, deferred: false, replied: false };
        let mut queue = lock(&pending.link.queue);
        let first = queue.is_empty();
        let written = append(&mut queue, sequence, request);
        drop(queue);
        written.map_err(AttemptError::Refused)?;
        Ok((pending, first))
    }
}

impl Pending {
    pub(crate) const fn link(&self) -> &Arc<Link> {
        &self.link
    }

    /// Waits for the reply, and returns `None` at `until`.
    pub(crate) fn wait(&mut self, until: Instant) -> Option<Result<Wiped, AttemptError>> {
        let mut deferred = std::mem::take(&mut self.deferred);
        loop {
            if let Some(outcome) = self.outcome(until) {
                return Some(outcome);
            }
            let (link, now) = (&self.link, Instant::now());
            if now >= until {
                // This thread may have been woken to become the reader.
                link.pass_reader_role();
                return None;
            }
            let Ok(mut reading) = link.reading.try_lock() else {
                // The reader wakes this thread for its reply, or to pass on the role.
                if std::mem::take(&mut deferred) {
                    std::thread::park_timeout(DEFERRED_WRITE_TIMEOUT.min(until - now));
                    if !self.waiter.done.load(Ordering::Acquire) && !lock(&link.queue).is_empty() {
                        link.send(until);
                    }
                } else {
                    std::thread::park_timeout(until - now);
                }
                continue;
            };
            // The reader may sleep for long, so it flushes the queue first. It also finishes partial writes.
            if !lock(&link.queue).is_empty() {
                link.write_some();
            }
            deferred = false;
            link.read_for_all(&mut reading, &self.waiter, until);
            drop(reading);
            link.pass_reader_role();
        }
    }

    /// Blocks until the socket is readable, or for `time`.
    pub(crate) fn wait_readable(&self, time: Duration) {
        let time = time.max(Duration::from_millis(1));
        // The next read reports any socket error.
        drop(self.link.wait_for(READABLE, time));
    }

    /// Returns the reply if it has arrived, without blocking.
    pub(crate) fn take(&mut self) -> Option<Result<Wiped, AttemptError>> {
        if !self.waiter.done.load(Ordering::Acquire) {
            self.link.read_available();
        }
        self.outcome(Instant::now())
    }

    pub(super) fn outcome(&mut self, until: Instant) -> Option<Result<Wiped, AttemptError>> {
        if self.waiter.done.load(Ordering::Acquire) {
            let reply = lock(&self.waiter.reply).take();
            if let Some(reply) = reply {
                self.replied = true;
                self.link.flush_deferred(&self.waiter, until);
                return Some(Ok(reply));
            }
        }
        self.link.is_broken().then(|| Err(self.link.end()))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.replied {
            return;
        }
        if lock(&self.link.waiters).remove(&self.sequence).is_none() {
            // The reply arrived after all, and the reader has counted this thread in `woken`.
            while !self.waiter.done.load(Ordering::Acquire) {
                std::thread::yield_now();
            }
            self.link.flush_deferred(&self.waiter, Instant::now());
        }
        // This thread may have been woken to become the reader.
        self.link.pass_reader_role();
    }
}
