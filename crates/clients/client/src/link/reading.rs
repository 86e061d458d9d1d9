//! Receiving: one thread reads for all waiters, and wakes each whose reply arrived.

use std::io::{self, Read as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use casemate_protocol::frame::{self, Frame};
use casemate_protocol::{Error, limits as wire};

use super::frames::reserve;
use super::state::{Link, Reading};
use crate::platform::{READABLE, WRITABLE};
use crate::received::{close_reason, decrypt};
use crate::sync::lock;
use crate::waiter::{Waiter, asking};

/// The size of one socket read.
const RECEIVED_BYTES: usize = 32 << 10;

impl Link {
    /// Wakes another waiter to become the reader.
    pub(super) fn pass_reader_role(&self) {
        let own = std::thread::current().id();
        let waiters = lock(&self.waiters);
        let mut waiting = waiters.values().filter(|waiter| !waiter.done.load(Ordering::Acquire));
        if let Some(next) = waiting.find_map(|waiter| waiter.other_than(own)) {
            next.unpark();
        }
    }

    /// Reads until this waiter's reply has arrived, or until `until`.
    pub(super) fn read_for_all(&self, reading: &mut Reading, waiter: &Waiter, until: Instant) {
        while !waiter.done.load(Ordering::Acquire) && !self.is_broken() {
            let now = Instant::now();
            if now >= until {
                return;
            }
            match self.read(reading) {
                Ok(true) => {}
                Ok(false) => {
                    if let Err(error) = self.sleep(reading, until - now) {
                        tracing::debug!(%error, address = self.address, "the connection broke");
                        self.close();
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, address = self.address, "the connection broke");
                    self.close();
                }
            }
        }
    }

    /// Reads without blocking, unless another thread is the reader.
    pub(super) fn read_available(&self) {
        let Ok(mut reading) = self.reading.try_lock() else { return };
        while !self.is_broken() {
            match self.read(&mut reading) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    tracing::debug!(%error, address = self.address, "the connection broke");
                    self.close();
                }
            }
        }
        drop(reading);
        self.pass_reader_role();
    }

    /// Whether the HSM was heard from within `silence_max`, and has not closed the connection since.
    pub(crate) fn is_alive(&self, silence_max: Duration) -> bool {
        // This check comes first, because what the socket holds may have arrived long ago.
        if self.heard().elapsed() > silence_max {
            return false;
        }
        self.read_available();
        self.is_open()
    }

    /// Waits for input, busy-polling first if that has paid off recently.
    fn sleep(&self, reading: &mut Reading, left: Duration) -> io::Result<()> {
        reading.skipped = reading.skipped.wrapping_add(1);
        let mut wanted = READABLE;
        // The reader also finishes partial writes.
        wanted.set(WRITABLE, self.unwritten.load(Ordering::Acquire));
        let pays = reading.poll_history.count_ones() >= 4 || reading.skipped.is_multiple_of(16);
        // With many callers, they need the cores more than a polling thread does.
        let pays = pays && asking() <= self.polling_threads_max;
        if pays && !self.polling.is_zero() {
            let start = Instant::now();
            while start.elapsed() < self.polling {
                if self.wait_for(wanted, Duration::ZERO)? {
                    reading.poll_history = (reading.poll_history << 1) | 1;
                    return Ok(());
                }
                std::hint::spin_loop();
            }
            reading.poll_history <<= 1;
        }
        self.wait_for(wanted, left.min(Duration::from_secs(30)).max(Duration::from_millis(1)))?;
        Ok(())
    }

    /// Reads once without blocking. Returns whether there was any input.
    pub(super) fn read(&self, reading: &mut Reading) -> io::Result<bool> {
        self.receive(reading).map(|length| length > 0)
    }

    /// Reads until a read is short, after which any further byte makes the socket ready again.
    #[cfg(all(unix, feature = "tokio"))]
    pub(super) fn read_until_drained(&self, reading: &mut Reading) -> io::Result<()> {
        while self.receive(reading)? == RECEIVED_BYTES {}
        Ok(())
    }

    fn receive(&self, reading: &mut Reading) -> io::Result<usize> {
        if reading.received.is_empty() {
            reading.received = vec![0; RECEIVED_BYTES];
            // A reallocation would leave an unwiped copy.
            reading.input.reserve(RECEIVED_BYTES);
        }
        let length = loop {
            match (&self.socket).read(&mut reading.received) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => break length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break 0,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        };
        let mut received = reading.received.get(..length).unwrap_or_default();
        let mut end = Ok(());
        if !received.is_empty() {
            self.mark_heard();
            let mut tls = lock(&self.tls);
            while !received.is_empty() && end.is_ok() {
                end = decrypt(&mut tls, &mut received, &mut reading.input);
            }
        }
        // A thread may have queued a frame while this one held the TLS lock.
        if self.unwritten.load(Ordering::Acquire) || !lock(&self.queue).is_empty() {
            self.write_some();
        }
        // Replies that preceded the end of the connection are delivered first.
        self.deliver(reading)?;
        end.map(|()| length)
    }

    /// Delivers the complete replies, including those before an invalid frame.
    fn deliver(&self, reading: &mut Reading) -> io::Result<()> {
        let taken = self.take_messages(reading);
        self.wake(&mut reading.delivered);
        taken
    }

    fn take_messages(&self, reading: &mut Reading) -> io::Result<()> {
        let input = std::mem::take(&mut reading.input);
        let mut at = 0;
        while let Some(Frame { header, payload, taken }) =
            frame::read(&input[at..]).map_err(io::Error::other)?
        {
            at += taken;
            let mut message = reading.fragments.remove(&header.sequence).unwrap_or_else(|| {
                Vec::with_capacity(frame::first_capacity(payload.len(), header.more)).into()
            });
            reserve(&mut message, payload.len());
            message.extend_from_slice(payload);
            if message.len() > wire::MESSAGE_BYTES_MAX {
                return Err(io::Error::other(Error::MessageTooLarge));
            }
            if header.more {
                reading.fragments.insert(header.sequence, message);
                continue;
            }
            if header.sequence == 0 {
                // After the hello, sequence 0 carries the HSM's reason for closing.
                *lock(&self.close_reason) = close_reason(&message);
                continue;
            }
            let waiter = lock(&self.waiters).remove(&header.sequence);
            if let Some(waiter) = waiter {
                *lock(&waiter.reply) = Some(message);
                reading.delivered.push(waiter);
            }
        }
        reading.input = input;
        casemate_crypto::wipe::drain(&mut reading.input, at);
        Ok(())
    }

    /// Wakes the threads whose replies arrived. All are counted first, because a woken thread may run at once, and
    /// defers its next frame only if it knows that another will write.
    fn wake(&self, delivered: &mut Vec<Arc<Waiter>>) {
        // The reader does not wake itself.
        let own = std::thread::current().id();
        let others = delivered.iter().filter_map(|waiter| waiter.other_than(own)).count();
        self.woken.fetch_add(others, Ordering::SeqCst);
        for waiter in delivered.drain(..) {
            let other = waiter.other_than(own);
            waiter.counted.store(other.is_some(), Ordering::Release);
            waiter.done.store(true, Ordering::Release);
            waiter.wake_task();
            if let Some(other) = other {
                other.unpark();
            }
        }
    }
}
