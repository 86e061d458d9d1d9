//! Serves a connection for tasks. They queue frames and wait; one task per connection writes the
//! queue and reads the replies. A caller that has the connection to itself writes at once instead.
//! Blocking calls can use the connection at the same time.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::{Duration, Instant};

use casemate_crypto::Wiped;
use casemate_protocol::messages::Request;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::pending::Pending;
use super::state::Link;
use crate::error::AttemptError;
use crate::sync::lock;
use crate::waiter::Waiter;

/// A blocking call that is reading delivers all replies, but may return with bytes left unread.
const READ_RETRY: Duration = Duration::from_millis(1);

/// After this many requests in a row found the connection idle, there is nothing to batch with.
const LONE_REQUESTS: u8 = 2;

impl Link {
    /// Sends a request, or queues it for the pump, which it starts if necessary.
    pub(crate) fn ask_from_task(
        self: Arc<Self>,
        sequence: u64,
        request: &Request,
    ) -> Result<Pending, AttemptError> {
        let (pending, _first) = self.enqueue(sequence, request, Waiter::polled())?;
        let link = pending.link();
        let pump = link.pump.get_or_init(|| Pump::start(link));
        if !link.has_lone_caller() || link.write_some() {
            pump.notify_one();
        }
        Ok(pending)
    }

    /// Counts the request that was just queued.
    fn has_lone_caller(&self) -> bool {
        let is_alone = lock(&self.waiters).len() == 1;
        let count = self.lone_requests.load(Ordering::Relaxed).saturating_add(1);
        self.lone_requests.store(if is_alone { count } else { 0 }, Ordering::Relaxed);
        is_alone && count >= LONE_REQUESTS
    }

    /// Empties the socket. Returns false if a thread is reading it.
    fn try_drain(&self) -> io::Result<bool> {
        let Ok(mut reading) = self.reading.try_lock() else { return Ok(false) };
        self.read_until_drained(&mut reading)?;
        drop(reading);
        self.pass_reader_role();
        Ok(true)
    }
}

impl Pending {
    /// Returns the outcome, or arranges for `waker` to be woken when there is one.
    pub(crate) fn poll(&mut self, waker: &Waker) -> Option<Result<Wiped, AttemptError>> {
        *lock(&self.waiter.task) = Some(waker.clone());
        self.outcome(Instant::now())
    }
}

struct Pump {
    /// Dropping the link shuts its socket down, which wakes and ends the pump.
    link: Weak<Link>,
    queued: Arc<Notify>,
}

impl Pump {
    fn start(link: &Arc<Link>) -> Arc<Notify> {
        let (queued, socket) = (Arc::default(), link.socket.as_fd().try_clone_to_owned());
        let pump = Self { link: Arc::downgrade(link), queued: Arc::clone(&queued) };
        tokio::spawn(async move {
            if let Err(error) = pump.run(socket).await {
                tracing::debug!(%error, "the connection broke");
            }
        });
        queued
    }

    async fn run(&self, socket: io::Result<OwnedFd>) -> io::Result<()> {
        // The duplicate only reports readiness. That is cleared before the I/O, so no event is lost.
        let socket = TcpStream::from_std(socket?.into())?;
        let clear = |interest| {
            drop(socket.try_io::<()>(interest, || Err(io::ErrorKind::WouldBlock.into())));
        };
        let (mut unread, mut unwritten) = (false, false);
        loop {
            // Readiness alone never yields to other tasks.
            tokio::task::coop::consume_budget().await;
            tokio::select! {
                ready = socket.readable(), if !unread => {
                    ready?;
                    clear(Interest::READABLE);
                    unread = true;
                }
                () = async { tokio::time::sleep(READ_RETRY).await }, if unread => {}
                ready = socket.writable(), if unwritten => ready.map(|()| clear(Interest::WRITABLE))?,
                // The other runnable tasks go first, so that their frames share one write.
                () = self.queued.notified() => tokio::task::yield_now().await,
            }
            let Some(link) = self.link.upgrade().filter(|link| !link.is_broken()) else {
                return Ok(());
            };
            unread = unread && !link.try_drain()?;
            link.write_some();
            unwritten = link.unwritten.load(Ordering::Acquire);
        }
    }
}

/// Also when the runtime shuts down: no task could get a reply on this connection again.
impl Drop for Pump {
    fn drop(&mut self) {
        if let Some(link) = self.link.upgrade() {
            link.close();
        }
    }
}
