//! An HSM's startup and shutdown.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use casemate_cluster::daemon::{FenceReason, discover_members};
use casemate_cluster::disk::{Disk, RealDisk};
use casemate_cluster::{Alone, Cluster, StartMode, StoreError, Transport};
use casemate_hsm::Restored;
use nix::sys::signal::{SigSet, Signal};

use crate::attester::{self, Unmeasured};
use crate::client_certificates::ConfiguredCa;
use crate::clock::Clock;
use crate::configuration::Configuration;
use crate::hardening::HardeningError;
use crate::isolation::Isolation;
use crate::module::{self, Module};
use crate::notify::notify;
use crate::peers::{
    HsmHandler, JoinError, Limits, Links, PeerHistory, PeerTransport, compare_clocks, follow,
    has_majority, listen,
};
use crate::provider_port::{Phase, Progress, ProviderPort, ProviderPortError};
use crate::sandboxing::Unconfined;
use crate::sealing_provider::{LockedProvider, SealingError, SealingProvider};
use crate::server::{Running, Server, ServerError};
use crate::source_filter::SourceFilter;
use crate::tls::{Tls, TlsError, client_verifier};
use crate::tpm::{Tpm, TpmError};
use crate::{memory_lock, probe, recovery_copy, restore};

/// Why the daemon failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("the data directory {path} cannot be used")]
    Directory { path: String, source: io::Error },
    #[error(
        "the data directory {path} is in use by another daemon, which `sudo lslocks` shows: stop that one, or give this one its own `data_directory`"
    )]
    InUse { path: String },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Sealing(#[from] SealingError),
    #[error(
        "the data directory holds a log but no module.sealed: restore it, or the whole HSM, from a copy; nothing was changed"
    )]
    SecretsMissing,
    #[error(
        "the data directory holds module.sealed but no log: restore it, or the whole HSM, from a copy; nothing was changed"
    )]
    LogMissing,
    #[error(
        "the data directory {path} is empty, and the configuration has no [create]: nothing to start; mount the disk that has the data, or add [create] for a new cluster or [join] for an existing one"
    )]
    Empty { path: String },
    #[error(
        "the data directory {path} is empty, and the configuration has no `sealing`, so a copy of this disk would reveal every key: add `sealing = {{ provider = \"passphrase\", file = \"FILE\" }}` or another provider (docs/operate/sealing.md) above the first section; `sealing = {{ provider = \"file\" }}` stores the secrets unencrypted, for an encrypted disk or a trial"
    )]
    NoSealing { path: String },
    #[error(
        "the data directory {path} holds an HSM: a witness needs an empty one, on another machine"
    )]
    HoldsAnHsm { path: String },
    #[error("the data directory {path} holds a witness: start it with `--witness`")]
    HoldsAWitness { path: String },
    #[error(
        "a cluster created with `dev = true` is local only: `listen` must be a loopback address, not {0}"
    )]
    DevNotOnLoopback(SocketAddr),
    #[error(transparent)]
    Module(#[from] casemate_hsm::StartError),
    #[error(transparent)]
    SelfTest(#[from] casemate_crypto::Error),
    #[error(transparent)]
    Create(#[from] casemate_hsm::CreateError),
    #[error(transparent)]
    Hardening(#[from] HardeningError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error("failed to wait for signals")]
    Signals(#[from] nix::Error),
    #[error("a thread cannot be started")]
    Thread(#[source] io::Error),
    #[error("TLS between HSMs cannot be set up")]
    Peers(#[source] rustls::Error),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Tpm(#[from] TpmError),
    #[error(transparent)]
    Unmeasured(#[from] Unmeasured),
    #[error(transparent)]
    ProviderPort(#[from] ProviderPortError),
    #[error(
        "this member is fenced because {0}: add it as a new member, with an empty data directory and [join]"
    )]
    Fenced(FenceReason),
    #[error("`probe_socket`: cannot listen on {path}")]
    ProbeSocket { path: String, source: io::Error },
    #[error("--pool-key-pipe: cannot create {path}")]
    PoolKeyPipe { path: String, source: io::Error },
    #[error("the HSM cannot wait for a backup")]
    Waiting(#[source] io::Error),
    #[error("the disk failed: the witness cannot store entries or vote until it restarts")]
    WitnessDisk,
    /// A failure of a pool host's claim. The host itself must be started again.
    #[error(transparent)]
    Claimed(Box<Self>),
}

/// Why the daemon stops.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum StopReason {
    #[error("{0}")]
    Signal(Signal),
    #[error("this member is fenced")]
    Fenced(FenceReason),
}

impl From<Signal> for StopReason {
    fn from(signal: Signal) -> Self {
        Self::Signal(signal)
    }
}

impl StopReason {
    const fn result(self) -> Result<(), StartError> {
        match self {
            Self::Signal(_) => Ok(()),
            Self::Fenced(fault) => Err(StartError::Fenced(fault)),
        }
    }
}

impl StartError {
    /// Returns the exit code that scripts rely on.
    pub(crate) fn exit_code(error: &Self) -> u8 {
        match error {
            Self::Sealing(error) => error.exit_code(),
            Self::InUse { .. } | Self::Store(StoreError::InUse) => 4,
            Self::Store(StoreError::NewerVersion { .. } | StoreError::NewerEntry { .. }) => 5,
            Self::Store(
                StoreError::Damaged { .. }
                | StoreError::Missing { .. }
                | StoreError::Unreadable { .. },
            )
            | Self::SecretsMissing
            | Self::LogMissing
            | Self::Fenced(_) => 3,
            Self::Empty { .. }
            | Self::NoSealing { .. }
            | Self::HoldsAnHsm { .. }
            | Self::HoldsAWitness { .. }
            | Self::Unmeasured(_)
            | Self::Create(casemate_hsm::CreateError::Custody(_))
            | Self::Tpm(TpmError::Device { .. } | TpmError::Certificate { .. })
            | Self::ProviderPort(_)
            | Self::ProbeSocket { .. }
            | Self::PoolKeyPipe { .. }
            | Self::DevNotOnLoopback(_)
            | Self::Tls(TlsError::ClientCa { .. })
            | Self::Hardening(HardeningError::UnknownUser(_)) => 2,
            Self::Directory { .. }
            | Self::Store(_)
            | Self::Module(_)
            | Self::SelfTest(_)
            | Self::Create(_)
            | Self::Hardening(_)
            | Self::Tls(_)
            | Self::Server(_)
            | Self::Signals(_)
            | Self::Thread(_)
            | Self::Peers(_)
            | Self::Join(_)
            | Self::Tpm(_)
            | Self::Waiting(_)
            | Self::Claimed(_)
            | Self::WitnessDisk => 1,
        }
    }
}

/// Blocks the stop signals in all threads, so that only [`wait_for_signals`] receives them.
pub(crate) fn block_signals() -> Result<SigSet, StartError> {
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGTERM);
    signals.add(Signal::SIGINT);
    signals.thread_block()?;
    Ok(signals)
}

/// Opens and locks the data directory.
pub(crate) fn open_disk(configuration: &Configuration) -> Result<RealDisk, StartError> {
    let path = configuration.data_directory.display().to_string();
    RealDisk::open(&configuration.data_directory).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => StartError::InUse { path },
        _ => StartError::Directory { path, source },
    })
}

/// Tries `[provider]` and `[attestation]` before the data directory is created. With an existing
/// directory they are checked after it is locked, so that a second daemon reports that cause.
pub(crate) fn check_files_of_new_member(configuration: &Configuration) -> Result<(), StartError> {
    if !configuration.data_directory.exists() {
        configuration.provider.as_ref().map(ProviderPort::bind).transpose()?;
        let attestation =
            configuration.attestation.as_ref().filter(|_| configuration.join.is_some());
        attestation.map(Tpm::open).transpose()?;
    }
    Ok(())
}

/// Runs an HSM until a signal arrives or it is fenced.
pub(crate) fn run(configuration: &Configuration) -> Result<(), StartError> {
    let signals = block_signals()?;
    let process = Unconfined::begin(configuration, configuration.limits.connections)?;
    // Settings are checked before anything is written.
    let provider = LockedProvider::new(&configuration.data_directory, configuration.sealing())?;
    let clients = configuration.client_certificates.as_ref();
    let clients = clients.map(|clients| client_verifier(&clients.ca)).transpose()?;
    expect_loopback(configuration, configuration.create.as_ref().is_some_and(|create| create.dev))?;
    check_files_of_new_member(configuration)?;
    if matches!(configuration.data_directory.try_exists(), Ok(false)) {
        expect_sealing(configuration)?;
    }

    let disk = open_disk(configuration)?;
    // A log without secrets is corruption, unless this start would write new ones beside it.
    let has_log = casemate_cluster::has_log(&disk)?;
    let starts_anew = !has_log || provider.was_creating() || configuration.join.is_some();
    if starts_anew && !provider.has_secrets() {
        expect_sealing(configuration)?;
    }

    let provider = process.unlock(provider)?;
    if provider.read_witness()?.is_some() {
        let path = configuration.data_directory.display().to_string();
        return Err(StartError::HoldsAWitness { path });
    }
    let ports = Ports::bind(configuration)?;
    let provider_port = configuration.provider.as_ref().map(ProviderPort::bind).transpose()?;
    // The TPM is used only to join.
    let joins = configuration.join.is_some() && !has_log;
    let attestation = configuration.attestation.as_ref().filter(|_| joins);
    let tpm = attestation.map(Tpm::open).transpose()?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    process.confine()?;
    let stop = wait_for_signals(signals)?;
    let progress =
        ProviderPort::start(provider_port, configuration, None).map_err(StartError::Thread)?;
    let filter = SourceFilter::default();
    serve(configuration, Confined { provider, clients, disk, tpm, progress, filter }, ports, stop)
}

/// What was opened before the sandbox closed.
pub(crate) struct Confined {
    pub(crate) provider: SealingProvider,
    pub(crate) clients: ConfiguredCa,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) tpm: Option<Tpm>,
    pub(crate) progress: Progress,
    pub(crate) filter: SourceFilter,
}

/// The client port and the peer port.
pub(crate) struct Ports {
    server: Server,
    peers: Option<TcpListener>,
}

impl Ports {
    pub(crate) fn bind(configuration: &Configuration) -> Result<Self, StartError> {
        let server = Server::bind(configuration)?;
        Ok(Self { server, peers: configuration.peer_listen.map(bind).transpose()? })
    }
}

/// The part of [`run`] inside the sandbox.
pub(crate) fn serve(
    configuration: &Configuration,
    Confined { provider, clients, disk, tpm, progress, filter }: Confined,
    Ports { server, peers }: Ports,
    (stop_sender, stop): (Sender<StopReason>, Receiver<StopReason>),
) -> Result<(), StartError> {
    let mut restored = None;
    if restore::is_wanted(configuration, disk.as_ref(), &provider)? {
        match restore::wait(
            configuration,
            &provider,
            (server.listener(), &filter),
            &stop,
            &progress,
        )? {
            Ok(complete) => restored = Some(complete),
            Err(stop) => {
                tracing::info!(ending = %stop, "stopping before a backup was restored");
                return stop.result();
            }
        }
    }
    expect_loopback(configuration, restored.as_ref().is_some_and(Restored::is_dev))?;
    let module =
        match module::begin(configuration, &disk, &provider, tpm, restored, (&stop, &progress)) {
            Err(StartError::Join(JoinError::Ended(stop))) => {
                tracing::info!(ending = %stop, "stopping before this HSM was admitted");
                return stop.result();
            }
            module => module?,
        };
    memory_lock::start().map_err(StartError::Thread)?;
    let (reader, joins) = (module.reader.clone(), matches!(module.begin, StartMode::Joining));
    if let Some(attester) = attester::of(&provider) {
        reader.use_attester(attester);
    }
    let clock = Arc::new(Clock::start());
    let cluster =
        open_cluster(configuration, disk, module, peers, (&provider, &clock, stop_sender))?;
    if joins {
        if let Some(stop) = wait_while(|| reader.lifecycle().is_none(), &stop) {
            tracing::info!(ending = %stop, "stopping before the cluster state was received");
            return stop.result();
        }
        provider.joined()?;
    }
    expect_loopback(configuration, reader.is_dev())?;
    recovery_copy::start(configuration, &provider, &reader, &cluster)
        .map_err(StartError::Thread)?;
    if reader.is_attested() && !provider.is_bound() {
        tracing::warn!("the sealing key does not depend on the cluster: replace this HSM");
    }
    clock.wait_for_comparison(CLOCK_COMPARISON_TIMEOUT);
    clock.not_before(reader.applied_time());
    #[cfg(feature = "testing")]
    crate::hardening::probe(&configuration.data_directory);
    progress.enter(Phase::Hsm(reader.clone(), Arc::downgrade(&cluster), Arc::clone(&clock)));
    // Until the provider has bound a new cluster, any client could initialize it.
    if let Some(stop) =
        wait_while(|| configuration.provider.is_some() && reader.is_unbound(), &stop)
    {
        return stop.result();
    }
    let tls = Tls::new(reader.clone(), Arc::clone(&clock), clients)?;
    let running = server.start(reader, cluster, provider, (tls, filter), clock)?;
    serve_until_stopped(configuration, running, &stop)
}

fn serve_until_stopped(
    configuration: &Configuration,
    running: Running,
    stop: &Receiver<StopReason>,
) -> Result<(), StartError> {
    tracing::info!(listen = %configuration.listen(), "ready");
    notify("READY=1");
    probe::set_serving(true);
    let stop = stop.recv().map_err(|_closed| StartError::Signals(nix::Error::ECHILD))?;
    tracing::info!(ending = %stop, "stopping");
    notify("STOPPING=1");
    probe::set_serving(false);
    running.stop();
    stop.result()
}

/// Forwards the stop signals to a channel, from a dedicated thread.
pub(crate) fn wait_for_signals<E: From<Signal> + Send + 'static>(
    signals: SigSet,
) -> Result<(Sender<E>, Receiver<E>), StartError> {
    let (stop_sender, stop) = channel();
    let sender = stop_sender.clone();
    let thread = std::thread::Builder::new().name("casemate-signals".to_owned());
    let wait = move || {
        while let Ok(signal) = signals.wait() {
            if sender.send(E::from(signal)).is_err() {
                return;
            }
        }
    };
    thread.spawn(wait).map_err(StartError::Thread)?;
    Ok((stop_sender, stop))
}

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long startup waits for the first clock comparison.
const CLOCK_COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits while a condition holds, or until the daemon must stop.
fn wait_while(condition: impl Fn() -> bool, stop: &Receiver<StopReason>) -> Option<StopReason> {
    while condition() {
        if let Ok(stop) = stop.recv_timeout(POLL_INTERVAL) {
            return Some(stop);
        }
    }
    None
}

/// Starts Raft, and the peer port if one is configured.
fn open_cluster(
    configuration: &Configuration,
    disk: Arc<dyn Disk>,
    module: Module,
    listener: Option<TcpListener>,
    (provider, clock, stop_sender): (&SealingProvider, &Arc<Clock>, Sender<StopReason>),
) -> Result<Arc<Cluster>, StartError> {
    let Module { reader, applier, begin, node, told, tls } = module;
    let config = configuration.cluster(node);
    let is_new = matches!(begin, StartMode::Genesis { .. } | StartMode::Restored { .. });
    let tls = Arc::new(tls);
    let history = PeerHistory::open(&configuration.data_directory, &reader, told);
    let handler = Arc::new(HsmHandler::new(reader.clone(), Arc::clone(clock), node, history));
    // Save the member list now: a joining HSM receives it only once.
    handler.save_history();
    let links =
        Links::new(Arc::clone(&tls), Arc::clone(&handler), configuration.raft.link_timeout());
    let links = Arc::new(links.with_hints(&configuration.peer_hints));
    let transport: Arc<dyn Transport> = match &listener {
        Some(_) => Arc::new(PeerTransport(Arc::clone(&links))),
        None => Arc::new(Alone),
    };
    let cluster = Arc::new(Cluster::open(config, disk, applier, begin, Arc::clone(&transport))?);
    if is_new {
        provider.created()?;
    }
    let directory = configuration.data_directory.clone();
    let lease = cluster.lease();
    let lost_for = move || lease.lost_for();
    let isolation = Arc::new(Isolation::start(reader.clone(), lost_for, &directory));
    let asked = Arc::clone(&isolation);
    reader.ask_contact(move || asked.contact());
    let log = Arc::downgrade(&cluster);
    reader.ask_unapplied(move || log.upgrade().map(|log| log.unapplied()).unwrap_or_default());
    let peers = (Arc::downgrade(&cluster), Arc::downgrade(&links));
    reader.ask_majority(move |members| {
        let peers = peers.0.upgrade().zip(peers.1.upgrade());
        peers.is_some_and(|(cluster, links)| has_majority(&cluster, &links, members))
    });
    handler.open(Arc::clone(&cluster));
    let peers = Arc::clone(handler.peers());
    cluster.spawn(discover_members(peers, transport));
    if let Some(listener) = listener {
        cluster.spawn(async move {
            if let Err(error) = listen(listener, tls, handler, Limits::default()).await {
                tracing::error!(%error, "failed to serve the peer port");
            }
        });
    }
    cluster.spawn(compare_clocks(reader.clone(), Arc::clone(&links)));
    let thread = std::thread::Builder::new().name("casemate-members".to_owned());
    let followed = Arc::downgrade(&cluster);
    let watch = move || follow(&reader, &followed, &links, &isolation, &directory, &stop_sender);
    thread.spawn(watch).map_err(StartError::Thread)?;
    Ok(cluster)
}

pub(crate) fn bind(address: SocketAddr) -> Result<TcpListener, StartError> {
    let bound = TcpListener::bind(address);
    Ok(bound.map_err(|source| ServerError::Listen { address, source })?)
}

/// Refuses to fill an empty data directory unless the operator has chosen how it is protected.
fn expect_sealing(configuration: &Configuration) -> Result<(), StartError> {
    if configuration.lacks_sealing() {
        let path = configuration.data_directory.display().to_string();
        return Err(StartError::NoSealing { path });
    }
    Ok(())
}

/// A development cluster's CA key is stored with its data, so it may listen only on loopback.
fn expect_loopback(configuration: &Configuration, dev: bool) -> Result<(), StartError> {
    let listen = configuration.listen();
    if dev && !listen.ip().is_loopback() {
        return Err(StartError::DevNotOnLoopback(listen));
    }
    Ok(())
}
