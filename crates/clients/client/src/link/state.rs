//! The state of a connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_crypto::Wiped;
use casemate_protocol::Error;
use casemate_protocol::messages::ServerHello;
use rustls::ClientConnection;

use crate::config::Config;
use crate::core::HsmWatermark;
use crate::error::AttemptError;
use crate::socket::Socket;
use crate::sync::lock;
use crate::waiter::Waiter;

/// A connection after the exchange of hellos.
pub(crate) struct Link {
    pub(super) address: String,
    pub(super) socket: Socket,
    pub(super) tls: Mutex<ClientConnection>,
    pub(super) queue: Mutex<Wiped>,
    pub(super) waiters: Mutex<BTreeMap<u64, Arc<Waiter>>>,
    pub(super) reading: Mutex<Reading>,
    /// Tells the pump, once a task has started it, that frames are queued.
    #[cfg(all(unix, feature = "tokio"))]
    pub(super) pump: std::sync::OnceLock<Arc<tokio::sync::Notify>>,
    /// How many requests of tasks in a row were the only one in flight.
    #[cfg(all(unix, feature = "tokio"))]
    pub(super) lone_requests: std::sync::atomic::AtomicU8,
    /// Threads that were woken for their replies and have not run yet.
    pub(super) woken: AtomicUsize,
    pub(super) broken: AtomicBool,
    /// Whether the HSM is shutting down, and answers only requests in flight.
    pub(super) draining: AtomicBool,
    /// Whether TLS holds bytes that the socket did not accept.
    pub(super) unwritten: AtomicBool,
    /// The HSM's reason for closing the connection, if it gave one.
    pub(super) close_reason: Mutex<Option<Error>>,
    pub(super) polling: Duration,
    /// Busy-polling stops when more threads than this have calls in flight: half the number of cores.
    pub(super) polling_threads_max: usize,
    pub(super) opened: Instant,
    /// When the HSM was last heard from, in microseconds since `opened`.
    pub(super) heard_us: AtomicU64,
    /// The generation of its login, or 0.
    pub(super) log_in_number: AtomicU64,
    /// When to renew the login.
    pub(super) renew: Mutex<Option<Instant>>,
    pub(crate) watermark: HsmWatermark,
    pub(super) hello: ServerHello,
    pub(super) exporter: [u8; 32],
}

/// The parts of a connection that has exchanged hellos.
pub(crate) struct Established {
    pub(crate) address: String,
    pub(crate) socket: Socket,
    pub(crate) tls: ClientConnection,
    pub(crate) hello: ServerHello,
    pub(crate) exporter: [u8; 32],
    /// Plaintext that arrived after the hello.
    pub(crate) input: Vec<u8>,
}

/// The reader's state.
#[derive(Default)]
pub(super) struct Reading {
    /// Ciphertext: up to two TLS records.
    pub(super) received: Vec<u8>,
    /// Plaintext that is not yet parsed. Secrets stay in its spare capacity until they are overwritten or the
    /// connection ends.
    pub(super) input: Wiped,
    pub(super) fragments: BTreeMap<u64, Wiped>,
    /// The waiters whose replies the last read completed.
    pub(super) delivered: Vec<Arc<Waiter>>,
    /// One bit for each of the last 16 busy-polls: whether it found data.
    pub(super) poll_history: u16,
    pub(super) skipped: u8,
}

impl Reading {
    /// Starts with the plaintext that followed the hello.
    fn new(input: Vec<u8>) -> Self {
        Self { input: Wiped::from(input), ..Self::default() }
    }
}

impl Link {
    pub(crate) fn new(config: &Config, established: Established) -> Self {
        let Established { address, socket, mut tls, hello, exporter, input } = established;
        tls.set_buffer_limit(None);
        Self {
            address,
            socket,
            tls: Mutex::new(tls),
            queue: Mutex::default(),
            waiters: Mutex::default(),
            reading: Mutex::new(Reading::new(input)),
            #[cfg(all(unix, feature = "tokio"))]
            pump: std::sync::OnceLock::new(),
            #[cfg(all(unix, feature = "tokio"))]
            lone_requests: std::sync::atomic::AtomicU8::new(0),
            woken: AtomicUsize::new(0),
            broken: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            unwritten: AtomicBool::new(false),
            close_reason: Mutex::default(),
            polling: config.polling,
            polling_threads_max: std::thread::available_parallelism()
                .map_or(1, |cores| (cores.get() / 2).max(1)),
            opened: Instant::now(),
            heard_us: AtomicU64::new(0),
            log_in_number: AtomicU64::new(0),
            renew: Mutex::default(),
            watermark: HsmWatermark::default(),
            hello,
            exporter,
        }
    }

    /// The HSM's address as configured or discovered.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The resolved address.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.socket.peer()
    }

    pub(crate) const fn hello(&self) -> &ServerHello {
        &self.hello
    }

    pub(crate) const fn exporter(&self) -> &[u8; 32] {
        &self.exporter
    }

    /// When bytes last arrived, or a full socket last drained.
    pub(crate) fn heard(&self) -> Instant {
        self.opened + Duration::from_micros(self.heard_us.load(Ordering::Relaxed))
    }

    pub(crate) const fn opened(&self) -> Instant {
        self.opened
    }

    pub(super) fn mark_heard(&self) {
        let since = u64::try_from(self.opened.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.heard_us.store(since, Ordering::Relaxed);
    }

    pub(crate) fn log_in_number(&self) -> u64 {
        self.log_in_number.load(Ordering::Acquire)
    }

    /// Records the connection's login, and when to renew it.
    pub(crate) fn set_login(&self, log_in: u64, renew: Instant) {
        *lock(&self.renew) = Some(renew);
        self.log_in_number.store(log_in, Ordering::Release);
    }

    /// Records that the HSM has logged the connection out.
    pub(crate) fn clear_login(&self) {
        *lock(&self.renew) = None;
        self.log_in_number.store(0, Ordering::Release);
    }

    /// Whether the connection is open, and the socket has accepted all that was written.
    pub(crate) fn has_sent_all(&self) -> bool {
        self.is_open() && !self.unwritten.load(Ordering::Acquire)
    }

    /// Whether the login needs renewal.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        lock(&self.renew).is_some_and(|renew| now >= renew)
    }

    /// Whether no further reply can arrive.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    /// Takes no new requests, because the HSM is shutting down. Those in flight still get replies.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Whether the connection takes new requests.
    pub(crate) fn is_open(&self) -> bool {
        !self.is_broken() && !self.draining.load(Ordering::Acquire)
    }

    /// Closes the connection and wakes all waiters, which retry elsewhere.
    pub(crate) fn close(&self) {
        self.broken.store(true, Ordering::Release);
        self.socket.shut_down();
        let waiters: Vec<_> = lock(&self.waiters).values().cloned().collect();
        for waiter in &waiters {
            if let Some(thread) = &waiter.thread {
                thread.unpark();
            }
            waiter.wake_task();
        }
    }

    /// The error for requests on a closed connection.
    pub(super) fn end(&self) -> AttemptError {
        let close_reason = *lock(&self.close_reason);
        let cause = close_reason.map_or_else(
            || "the connection broke".to_owned(),
            |error| format!("the HSM ended the connection: {error}"),
        );
        AttemptError::Unreachable { address: self.address.clone(), cause }
    }
}
