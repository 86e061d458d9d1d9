//! The daemon as a witness: it stores the log and votes, so that two HSMs survive the loss of either.
//!
//! It runs only Raft and the peer port, and never receives the cluster's secrets.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use casemate_cluster::daemon::{WitnessExit, WitnessPeers, discover_members, send_keepalives};
use casemate_cluster::disk::Disk;
use casemate_cluster::{Cluster, StartMode, Transport, has_log};
use casemate_hsm::Witness;
use casemate_protocol::messages::Seat;
use nix::sys::signal::Signal;

use crate::configuration::{Configuration, CustodyTerms};
use crate::module::{peer_tls, this};
use crate::notify::notify;
use crate::peers::{
    Applicant, JoinError, Limits, Links, PeerTls, PeerTransport, WitnessHandler, join_as_witness,
    listen,
};
use crate::provider_port::{Phase, Progress, ProviderPort};
use crate::sandboxing::Unconfined;
use crate::sealing_provider::{LockedProvider, SealingError, SealingProvider};
use crate::start::{
    StartError, bind, block_signals, check_files_of_new_member, open_disk, wait_for_signals,
};
use crate::{memory_lock, probe};

/// File descriptors to reserve for peer connections.
const CONNECTIONS: usize = 256;

/// How often to check the disk and whether this witness is fenced.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until a signal arrives, the disk fails or the witness is fenced.
pub(crate) fn run(configuration: &Configuration) -> Result<(), StartError> {
    let signals = block_signals()?;
    let process = Unconfined::begin(configuration, CONNECTIONS)?;
    let directory = &configuration.data_directory;
    let provider = LockedProvider::new(directory, configuration.sealing())?;
    check_files_of_new_member(configuration)?;
    let disk: Arc<dyn Disk> = Arc::new(open_disk(configuration)?);
    let provider = process.unlock(provider)?;
    let listener = bind(configuration.peer_socket())?;
    let provider_port = configuration.provider.as_ref().map(ProviderPort::bind).transpose()?;
    process.confine()?;
    let (_sender, signals) = wait_for_signals(signals)?;
    let progress =
        ProviderPort::start(provider_port, configuration, None).map_err(StartError::Thread)?;
    serve(configuration, &provider, disk, listener, &progress, &signals)
}

/// The part of [`run`] inside the sandbox.
pub(crate) fn serve(
    configuration: &Configuration,
    provider: &SealingProvider,
    disk: Arc<dyn Disk>,
    listener: TcpListener,
    progress: &Progress,
    signals: &Receiver<Signal>,
) -> Result<(), StartError> {
    let mut witness = load_or_create(configuration, &disk, provider)?;
    let (tls, _) = peer_tls(witness.id(), witness.identity(), configuration.peer_socket().ip())?;
    memory_lock::start().map_err(StartError::Thread)?;
    let identity = witness.request(&this(configuration, provider))?;
    progress.enter(Phase::Joining(identity.clone()));
    let Some(seat) = load_or_join(configuration, provider, &mut witness, &tls, signals)? else {
        tracing::info!("stopping before the witness was admitted");
        return Ok(());
    };
    let (node, tls) = (seat.node, Arc::new(tls));
    let handler = Arc::new(WitnessHandler::new(seat, configuration.peer_address().to_string()));
    let links =
        Links::new(Arc::clone(&tls), Arc::clone(&handler), configuration.raft.link_timeout());
    let links = Arc::new(links.with_hints(&configuration.peer_hints));
    let transport: Arc<dyn Transport> = Arc::new(PeerTransport(Arc::clone(&links)));
    let config = configuration.cluster(node);
    let state = casemate_cluster::Witness::default();
    let carrier = Arc::clone(&transport);
    let cluster = Arc::new(Cluster::open(config, disk, state, StartMode::Joining, carrier)?);
    handler.open(Arc::clone(&cluster));
    let (discovering, peers) = (Arc::clone(handler.peers()), Arc::clone(handler.peers()));
    cluster.spawn(discover_members(discovering, Arc::clone(&transport)));
    cluster.spawn(send_keepalives(move || peers.others(), transport));
    let inbound = Arc::clone(&handler);
    cluster.spawn(async move {
        if let Err(error) = listen(listener, tls, inbound, Limits::default()).await {
            tracing::error!(%error, "failed to serve the peer port");
        }
    });
    tracing::info!(peer_listen = %configuration.peer_socket(), "ready, as the witness");
    progress.enter(Phase::Witness(identity));
    notify("READY=1");
    probe::set_serving(true);
    let signal = loop {
        match signals.recv_timeout(CHECK_INTERVAL) {
            Ok(signal) => break signal,
            Err(RecvTimeoutError::Timeout) => {
                check_health(handler.peers())?;
                let status = cluster.status();
                let reaches = |leader| !links.away().contains(&leader);
                probe::report(status.leader.is_some_and(reaches), status.write_health);
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(StartError::Signals(nix::Error::ECHILD));
            }
        }
    };
    tracing::info!(%signal, "stopping");
    notify("STOPPING=1");
    Ok(())
}

/// Fails if the disk has failed or the witness is fenced.
fn check_health(peers: &WitnessPeers) -> Result<(), StartError> {
    match peers.exit() {
        Some(WitnessExit::DiskFailed) => Err(StartError::WitnessDisk),
        Some(WitnessExit::Fenced(fault)) => Err(StartError::Fenced(fault)),
        None => Ok(()),
    }
}

/// Reads the witness's identity, or generates one in an empty directory.
fn load_or_create(
    configuration: &Configuration,
    disk: &Arc<dyn Disk>,
    provider: &SealingProvider,
) -> Result<Witness, StartError> {
    if let Some(stored) = provider.read_witness()? {
        let witness = Witness::import(stored.expose()).map_err(|_error| SealingError::Damaged)?;
        provider.resume(&stored, witness.expected_cluster().map(|it| it.id()))?;
        return Ok(witness);
    }
    if has_log(disk.as_ref())? || provider.has_module() {
        let path = configuration.data_directory.display().to_string();
        return Err(StartError::HoldsAnHsm { path });
    }
    let witness = match configuration.custody.as_ref().and_then(CustodyTerms::cluster_key_sha256) {
        Some(cluster_key) => Witness::attested(cluster_key)?,
        None => Witness::new()?,
    };
    if let Some(cluster) = witness.expected_cluster() {
        provider.bind(cluster.id())?;
    }
    provider.write_witness(&witness.export())?;
    Ok(witness)
}

/// Returns the witness's membership, joining first if needed. `None` if a signal arrives before that.
fn load_or_join(
    configuration: &Configuration,
    provider: &SealingProvider,
    witness: &mut Witness,
    tls: &PeerTls,
    signals: &Receiver<Signal>,
) -> Result<Option<Seat>, StartError> {
    if let Some(seat) = witness.seat() {
        return Ok(Some(seat.clone()));
    }
    let path = || configuration.data_directory.display().to_string();
    let join = configuration.join.as_ref().ok_or_else(|| StartError::Empty { path: path() })?;
    let request = witness.request(&this(configuration, provider))?;
    let asks = (witness.id(), &request);
    let applicant = Applicant::new(tls, witness.expected_cluster(), provider)?;
    let Some(seat) = join_as_witness(asks, &applicant, &join.addresses, signals)? else {
        return Ok(None);
    };
    witness.set_seat(seat.clone()).map_err(JoinError::Refused)?;
    provider.write_witness(&witness.export())?;
    Ok(Some(seat))
}
