//! The client port: one thread accepts, workers serve connections, and pools run slow operations.
//!
//! ```text
//! accept ──▶ worker (mio, its connections, short operations inline) ──Offload──▶ pool ─┐
//!              ▲                   └────────Propose──▶ cluster (Raft's threads) ──────┤
//!              └───────────────────────── inbox + waker ◀───────────────────────────────┘
//! ```
//!
//! A connection stays with one worker, so a short operation takes no lock.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use casemate_cluster::Cluster;
use casemate_config::OpenFiles;
use casemate_hsm::{Reader, Secrets};

use crate::clock::Clock;
use crate::configuration::Configuration;
use crate::sealing_provider::SealingProvider;
use crate::source_filter::{NOT_ADMITTED, Path, SourceFilter};
use crate::tls::Tls;
use crate::{hardening, last_writes};

mod connection;
mod fair_queue;
mod memory;
mod pool;
mod rejection_log;
mod requests;
mod streak;
mod worker;
mod write_queue;
mod wrong_protocol;

use memory::Memory;
use pool::{PASSWORD_THREADS, Pool};
pub(crate) use rejection_log::RejectionLog;
use worker::{Inbox, Message, Parts, Worker};
use write_queue::WriteQueue;

/// Why the server cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerError {
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("a thread of the server cannot be started")]
    Thread(#[source] io::Error),
}

/// The configured limits of each connection.
#[derive(Clone, Copy)]
pub(crate) struct ConnectionLimits {
    pub(crate) in_flight: usize,
    pub(crate) handshake: Duration,
    pub(crate) idle: Duration,
    pub(crate) polling: Duration,
    pub(crate) workers: u32,
    /// Whether a client certificate is required.
    pub(crate) certificate: bool,
}

/// State shared by the server's threads.
pub(crate) struct Shared {
    pub(crate) reader: Reader,
    pub(crate) cluster: Arc<Cluster>,
    /// Clients' writes.
    pub(crate) writes: Arc<WriteQueue>,
    pub(crate) provider: SealingProvider,
    pub(crate) pool: Pool,
    /// Password hashing, kept apart so that logins and key operations do not delay each other.
    pub(crate) passwords: Pool,
    /// Status requests.
    pub(crate) reports: Pool,
    pub(crate) clock: Arc<Clock>,
    pub(crate) limits: ConnectionLimits,
    pub(crate) connections: AtomicUsize,
    /// Connections beyond the limit, which only receive an error.
    pub(crate) surplus: AtomicUsize,
    pub(crate) filter: SourceFilter,
    pub(crate) rejections: RejectionLog,
    pub(crate) memory: Memory,
    pub(crate) stopping: AtomicBool,
    /// Requests handed to other threads and not answered yet.
    pub(crate) unanswered: AtomicUsize,
}

/// A server that is bound but not serving.
pub(crate) struct Server {
    listener: TcpListener,
    limits: ConnectionLimits,
    capacity: Capacity,
    workers: usize,
}

/// How many connections the client port takes.
#[derive(Clone, Copy)]
struct Capacity {
    connections: usize,
    /// Further connections, which only receive an error.
    surplus: usize,
}

impl Capacity {
    fn fit(files: OpenFiles, configured: usize) -> Self {
        let [connections] = files.fit([configured]);
        if connections < configured {
            let files_needed = OpenFiles::needed_for(configured);
            tracing::warn!(
                connections,
                files_needed,
                "the open file limit allows fewer connections"
            );
        }
        Self { connections, surplus: files.fit_spare(SURPLUS_MAX) }
    }
}

pub(crate) struct Running {
    shared: Arc<Shared>,
    inboxes: Vec<Arc<Inbox>>,
    threads: Vec<JoinHandle<()>>,
}

/// How many connections beyond the limit receive an error. Further ones are closed at once.
const SURPLUS_MAX: usize = 256;

/// How long shutdown waits for requests in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl Server {
    pub(crate) fn bind(configuration: &Configuration) -> Result<Self, ServerError> {
        let address = configuration.listen();
        let listener = TcpListener::bind(address);
        let listener = listener.map_err(|source| ServerError::Listen { address, source })?;
        let workers = configuration.workers();
        let limits = &configuration.limits;
        let limits = ConnectionLimits {
            in_flight: limits.requests_in_flight,
            handshake: Duration::from_secs(limits.handshake_seconds),
            idle: Duration::from_secs(limits.idle_seconds),
            polling: Duration::from_micros(limits.polling_us),
            workers: u32::try_from(workers).unwrap_or(1),
            certificate: configuration
                .client_certificates
                .as_ref()
                .is_some_and(|certificates| certificates.required),
        };

        let files = hardening::open_files();
        let files = files.map_err(|error| ServerError::Listen { address, source: error.into() })?;
        let capacity = Capacity::fit(files, configuration.limits.connections);
        Ok(Self { listener, limits, capacity, workers })
    }

    /// The bound socket, on which an empty HSM waits for a backup.
    pub(crate) const fn listener(&self) -> &TcpListener {
        &self.listener
    }

    pub(crate) fn start(
        self,
        reader: Reader,
        cluster: Arc<Cluster>,
        provider: SealingProvider,
        (tls, filter): (Tls, SourceFilter),
        clock: Arc<Clock>,
    ) -> Result<Running, ServerError> {
        let pool = Pool::start("pool", self.workers).map_err(ServerError::Thread)?;
        let passwords = Pool::start("pass", PASSWORD_THREADS).map_err(ServerError::Thread)?;
        let reports = Pool::start("report", 1).map_err(ServerError::Thread)?;
        let shared = Arc::new(Shared {
            reader,
            writes: WriteQueue::start(&cluster),
            cluster,
            provider,
            pool,
            passwords,
            reports,
            clock,
            limits: self.limits,
            connections: AtomicUsize::new(0),
            surplus: AtomicUsize::new(0),
            filter,
            rejections: RejectionLog::default(),
            memory: Memory::default(),
            stopping: AtomicBool::new(false),
            unanswered: AtomicUsize::new(0),
        });
        let mut inboxes = Vec::new();
        let mut threads = Vec::new();
        for number in 0..self.workers {
            let worker = Worker::new(Arc::clone(&shared)).map_err(ServerError::Thread)?;
            inboxes.push(worker.inbox());
            let thread = std::thread::Builder::new().name(format!("casemate-worker-{number}"));
            threads.push(thread.spawn(move || worker.run()).map_err(ServerError::Thread)?);
        }
        let (reader, clock) = (shared.reader.clone(), Arc::clone(&shared.clock));
        let thread = std::thread::Builder::new().name("casemate-wipe".to_owned());
        thread.spawn(move || wipe_idle_keys(&reader, &clock)).map_err(ServerError::Thread)?;
        let (accepting, all) = (Arc::clone(&shared), inboxes.clone());
        let thread = std::thread::Builder::new().name("casemate-accept".to_owned());
        let accept = move || accept(&self.listener, &accepting, &tls, &all, self.capacity);
        // Never joined, because nothing interrupts `accept`.
        thread.spawn(accept).map_err(ServerError::Thread)?;
        Ok(Running { shared, inboxes, threads })
    }
}

/// Runs on its own thread, so that nothing delays it. A key is wiped at most two intervals after its last use.
fn wipe_idle_keys(reader: &Reader, clock: &Clock) {
    const INTERVAL: Duration = Duration::from_secs(3);
    loop {
        std::thread::sleep(INTERVAL);
        reader.wipe_idle_keys(clock.now());
    }
}

fn accept(
    listener: &TcpListener,
    shared: &Arc<Shared>,
    tls: &Tls,
    inboxes: &[Arc<Inbox>],
    capacity: Capacity,
) {
    let mut turn = 0_usize;
    let mut refused = 0_u64;
    loop {
        let (stream, peer) = match listener.accept() {
            Ok(accepted) => accepted,
            Err(error) => {
                // Usually the open file limit. Existing connections continue; pause before retrying.
                tracing::warn!(%error, "a connection could not be accepted");
                std::thread::sleep(Duration::from_millis(50));
                continue;
            }
        };
        if shared.stopping.load(Ordering::Relaxed) {
            return;
        }
        let Some(path) = shared.filter.load().screen(peer) else {
            shared.rejections.log(peer, &NOT_ADMITTED);
            continue;
        };
        let surplus = shared.connections.load(Ordering::Relaxed) >= capacity.connections;
        if surplus {
            refused += 1;
            if refused.is_power_of_two() {
                tracing::warn!(refused, "connection limit reached: rejecting new connections");
            }
            if shared.surplus.load(Ordering::Relaxed) >= capacity.surplus {
                continue;
            }
        }
        let inbox = &inboxes[turn % inboxes.len().max(1)];
        if let Err(error) = hand_over((stream, peer, path), surplus, shared, tls, inbox) {
            tracing::debug!(%error, %peer, "a connection ended at once");
        }
        turn = turn.wrapping_add(1);
    }
}

fn hand_over(
    (stream, peer, path): (TcpStream, SocketAddr, Path),
    surplus: bool,
    shared: &Arc<Shared>,
    tls: &Tls,
    inbox: &Inbox,
) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    let (config, clients) = tls.config();
    let session = rustls::ServerConnection::new(config).map_err(io::Error::other)?;
    shared.opened(surplus);
    let stream = mio::net::TcpStream::from_std(stream);
    inbox.send(Message::Connection(Box::new(Parts {
        stream,
        peer,
        path,
        session,
        clients,
        surplus,
    })));
    Ok(())
}

impl Shared {
    fn opened(&self, surplus: bool) {
        self.count(surplus).fetch_add(1, Ordering::Relaxed);
        self.reader.activity().opened();
    }

    pub(crate) fn closed(&self, surplus: bool) {
        self.count(surplus).fetch_sub(1, Ordering::Relaxed);
        self.reader.activity().closed();
    }

    /// The counter of connections within the limit, or of those beyond it.
    const fn count(&self, surplus: bool) -> &AtomicUsize {
        if surplus { &self.surplus } else { &self.connections }
    }

    /// Seals and stores new secrets.
    pub(crate) fn persist(
        &self,
        secrets: &casemate_crypto::Secret,
    ) -> Result<(), casemate_protocol::Error> {
        let readable = Secrets::import(secrets.expose()).is_ok();
        match self.provider.write(secrets) {
            Ok(()) if readable => Ok(()),
            Ok(()) => Err(casemate_protocol::Error::Internal),
            Err(error) => {
                tracing::error!(%error, "failed to store the HSM's secrets");
                Err(casemate_protocol::Error::WritesRefusedDiskFailed)
            }
        }
    }
}

impl Running {
    /// Rejects new requests, and waits up to [`STOP_TIMEOUT`] for those in flight.
    pub(crate) fn stop(self) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        for inbox in &self.inboxes {
            inbox.send(Message::Stop);
        }
        let started = std::time::Instant::now();
        while self.shared.unanswered.load(Ordering::SeqCst) > 0 && started.elapsed() < STOP_TIMEOUT
        {
            std::thread::sleep(Duration::from_millis(2));
        }
        for inbox in &self.inboxes {
            inbox.send(Message::End);
        }
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a worker panicked");
            }
        }
        let Shared { reader, cluster, clock, .. } = &*self.shared;
        last_writes::commit(reader, cluster, clock.now());
    }
}
