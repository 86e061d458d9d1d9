//! Sending: moves queued frames through TLS into the socket.

use std::io::{self, Write as _};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustls::ClientConnection;

use super::state::Link;
use crate::platform::{PollFlags, READABLE, WRITABLE};
use crate::sync::lock;
use crate::waiter::Waiter;

/// How often a thread that is blocked on writing checks whether it must become the reader.
const READER_CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Link {
    /// Flushes the queue, unless another thread is writing and will do so, and waits while the socket is full. Without
    /// another reader it also reads, because the HSM may accept no more until its replies are taken.
    pub(super) fn send(&self, until: Instant) {
        while self.write_some() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                // The next sender or reader writes the rest.
                return;
            }
            let reading = self.reading.try_lock().ok();
            let mut wanted = WRITABLE;
            wanted.set(READABLE, reading.is_some());
            // The reader may pass its role on by unparking this thread, which `poll` would not notice.
            let pause =
                if reading.is_some() { Duration::from_secs(1) } else { READER_CHECK_INTERVAL };
            let waited = self.wait_for(wanted, left.min(pause));
            let read = match reading {
                Some(mut reading) => waited.and_then(|_| self.read(&mut reading)),
                None => waited,
            };
            if let Err(error) = read {
                tracing::debug!(%error, address = self.address, "the connection broke while writing");
                return self.close();
            }
            self.pass_reader_role();
        }
    }

    /// Writes as much as the socket accepts. Returns whether this thread must write the rest.
    pub(super) fn write_some(&self) -> bool {
        loop {
            let tls = if self.unwritten.load(Ordering::Acquire) {
                Some(lock(&self.tls))
            } else {
                self.tls.try_lock().ok()
            };
            let Some(mut tls) = tls else { return false };
            let waiting = std::mem::take(&mut *lock(&self.queue));
            if !waiting.is_empty() || tls.wants_write() {
                self.write(&mut tls, &waiting);
            }
            drop(tls);
            if self.is_broken() {
                return false;
            }
            if self.unwritten.load(Ordering::Acquire) {
                return true;
            }
            if lock(&self.queue).is_empty() {
                return false;
            }
        }
    }

    fn write(&self, tls: &mut ClientConnection, plaintext: &[u8]) {
        let was_full = self.unwritten.load(Ordering::Acquire);
        let written = tls.writer().write_all(plaintext).and_then(|()| {
            while tls.wants_write() {
                match tls.write_tls(&mut &self.socket) {
                    // An HSM that is consuming a large request is not silent.
                    Ok(_) if was_full => self.mark_heard(),
                    Ok(_) => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(false)
        });
        match written {
            Ok(blocked) => self.unwritten.store(blocked, Ordering::Release),
            Err(error) => {
                tracing::debug!(%error, address = self.address, "the connection broke while writing");
                self.close();
            }
        }
    }

    /// The last thread of a woken batch writes the frames that the others deferred.
    pub(super) fn flush_deferred(&self, waiter: &Waiter, until: Instant) {
        let counted = waiter.counted.load(Ordering::Acquire);
        if counted
            && self.woken.fetch_sub(1, Ordering::SeqCst) == 1
            && !lock(&self.queue).is_empty()
        {
            self.send(until);
        }
    }

    pub(super) fn wait_for(&self, flags: PollFlags, time: Duration) -> io::Result<bool> {
        self.socket.ready(flags, time)
    }
}
