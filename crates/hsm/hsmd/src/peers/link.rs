//! The calling side of the peer port. Connections are opened on first use.
//!
//! Large requests have a connection of their own, so that on a slow link heartbeats and votes do not queue behind them. A request that
//! cannot be sent fails at once and the cluster retries. A connection that owes a reply and stays silent is replaced: after a partition,
//! or when a firewall has dropped the flow, TCP would take minutes to notice.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::daemon::FenceReason;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::tls::{Identity, PeerTls, identity};
use super::wire::{self, Kind, Message};
use super::{Began, DiskVersions};
use crate::configuration::Address;
use crate::resolver;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("no connection: {0}")]
    Unreachable(String),
    #[error("the peer at this address has a different identity key")]
    OtherIdentity,
    #[error("the peer rejected this member")]
    NotReceived,
    #[error("the peer has fenced this member: {0}")]
    Fenced(FenceReason),
    #[error("the peer is fenced: {0}")]
    PeerFenced(FenceReason),
    #[error("the peer's disk version is not verified yet")]
    Unclear,
    #[error("this HSM is starting")]
    Starting,
    #[error("timed out")]
    Late,
    #[error("connection lost")]
    Broken,
    #[error("the peer's send queue is full")]
    Busy,
}

const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The backoff after a failed connection attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// Requests from this size on use the bulk connection.
const BULK_BYTES: usize = 32 << 10;
/// The length of each connection's send queue.
const WAITING_MAX: usize = 256;

type Stream = TlsStream<TcpStream>;
type Answer = oneshot::Sender<Result<Vec<u8>, LinkError>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A member's address and identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) identity: Identity,
}

struct Outgoing {
    request: Vec<u8>,
    answer: Answer,
    silence_max: Duration,
}

/// A connection's unanswered requests.
struct Pending {
    answers: BTreeMap<u64, Answer>,
    /// Requests without a reply, including those whose caller has timed out.
    owed: usize,
    /// When a reply last arrived, or a request was sent while none was owed.
    heard: Instant,
    /// How long the peer may stay silent from then on.
    silence_max: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    Control,
    Bulk,
}

#[derive(Clone)]
struct Open {
    place: Endpoint,
    control: mpsc::Sender<Outgoing>,
    bulk: mpsc::Sender<Outgoing>,
    /// Whether the last attempt to reach the member failed.
    away: Arc<AtomicBool>,
}

/// The calling side of the hello exchange.
pub(crate) trait Outbound: DiskVersions {
    /// The address to dial for a member whose recorded address is `known`.
    fn address_of(&self, member: u64, known: &str) -> String;
    /// This member's hello, or `None` until its store is open.
    fn hello(&self) -> Option<Vec<u8>>;
    /// Checks the peer's hello on a connection opened at `since`. Returns whether the peer takes disk version updates.
    fn check_hello(&self, member: u64, hello: &[u8], since: Began) -> Result<bool, LinkError>;
}

/// The connections to all members.
pub(crate) struct Links<G> {
    tls: Arc<PeerTls>,
    greeting: Arc<G>,
    /// How long connecting may take, and how long a peer that owes a reply may stay silent.
    timeout: Duration,
    hints: Arc<[Address]>,
    open: Mutex<BTreeMap<u64, Open>>,
}

impl<G: Outbound> Links<G> {
    pub(crate) fn new(tls: Arc<PeerTls>, greeting: Arc<G>, timeout: Duration) -> Self {
        Self { tls, greeting, timeout, hints: Arc::default(), open: Mutex::default() }
    }

    /// Adds addresses at which to look for a member that is not at its own.
    pub(crate) fn with_hints(self, hints: &[Address]) -> Self {
        Self { hints: hints.into(), ..self }
    }

    pub(super) const fn greeting(&self) -> &Arc<G> {
        &self.greeting
    }

    /// Returns the members that the last attempt failed to reach.
    pub(crate) fn away(&self) -> Vec<u64> {
        let open = lock(&self.open);
        let away = open.iter().filter(|(_, open)| open.away.load(Ordering::Relaxed));
        away.map(|(member, _)| *member).collect()
    }

    /// Sends a request. Must be called on the connections' runtime.
    pub(crate) async fn call(
        &self,
        member: u64,
        place: Endpoint,
        request: Vec<u8>,
        within: Duration,
    ) -> Result<Vec<u8>, LinkError> {
        let (answer, answered) = oneshot::channel();
        let open = self.open(member, place);
        let (outgoing, silence_max) = if request.len() < BULK_BYTES {
            (open.control, self.timeout)
        } else {
            (open.bulk, self.timeout.max(within))
        };
        outgoing.try_send(Outgoing { request, answer, silence_max }).map_err(
            |error| match error {
                mpsc::error::TrySendError::Full(_) => LinkError::Busy,
                mpsc::error::TrySendError::Closed(_) => LinkError::Broken,
            },
        )?;
        match timeout(within, answered).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_closed)) => Err(LinkError::Broken),
            Err(_elapsed) => Err(LinkError::Late),
        }
    }

    fn open(&self, member: u64, place: Endpoint) -> Open {
        let mut all = lock(&self.open);
        if let Some(open) = all.get(&member)
            && open.place == place
            && !open.control.is_closed()
        {
            return open.clone();
        }
        let (away, reset) = (Arc::<AtomicBool>::default(), Arc::<Notify>::default());
        let [control, bulk] = [Lane::Control, Lane::Bulk].map(|lane| {
            let (outgoing, waiting) = mpsc::channel(WAITING_MAX);
            let link = Link {
                lane,
                timeout: self.timeout,
                reset: Arc::clone(&reset),
                away: Arc::clone(&away),
                member,
                place: place.clone(),
                hints: Arc::clone(&self.hints),
                tls: Arc::clone(&self.tls),
                greeting: Arc::clone(&self.greeting),
            };
            tokio::spawn(link.run(waiting));
            outgoing
        });
        let open = Open { place, control, bulk, away };
        all.insert(member, open.clone());
        open
    }
}

/// A connection that is reopened when it breaks.
struct Link<G> {
    lane: Lane,
    timeout: Duration,
    /// Closes the bulk connection with a silent control connection, whose timeout is shorter.
    reset: Arc<Notify>,
    away: Arc<AtomicBool>,
    member: u64,
    place: Endpoint,
    hints: Arc<[Address]>,
    tls: Arc<PeerTls>,
    greeting: Arc<G>,
}

impl<G: Outbound> Link<G> {
    async fn run(self, mut waiting: mpsc::Receiver<Outgoing>) {
        let (mut pause, mut hints) = (FIRST_PAUSE, self.hints.iter().cycle());
        // The queue closes when the member's endpoint changes.
        while let Some(first) = waiting.recv().await {
            let mut connected = self.connect(&self.place.address).await;
            if let Some(hint) = connected.as_ref().err().and_then(|_| hints.next()) {
                // A member that is found there names its new address in its hello.
                connected = self.connect(hint.as_str()).await.or(connected);
            }
            match connected {
                Ok((stream, takes_versions)) => {
                    self.report(None);
                    pause = FIRST_PAUSE;
                    self.run_connection(stream, takes_versions, first, &mut waiting).await;
                }
                Err(error) => {
                    self.report(Some(&error));
                    fail(first, &error);
                    let until = Instant::now() + pause;
                    while let Ok(Some(next)) = tokio::time::timeout_at(until, waiting.recv()).await
                    {
                        fail(next, &error);
                    }
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
        }
    }

    /// Records whether the peer is reachable. Only the control connection is used often enough to tell.
    fn report(&self, failure: Option<&LinkError>) {
        let failed = failure.is_some();
        if self.lane == Lane::Bulk || self.away.swap(failed, Ordering::Relaxed) == failed {
            return;
        }
        let (member, address) = (self.member, &self.place.address);
        match failure {
            Some(error) => tracing::warn!(member, address, %error, "peer is unreachable"),
            None => tracing::info!(member, "peer is reachable again"),
        }
    }

    async fn connect(&self, address: &str) -> Result<(Stream, bool), LinkError> {
        let connecting = async {
            let since = Began::now();
            let mut stream = dial(&self.tls, address).await?;
            if identity(stream.get_ref().1.peer_certificates()) != Some(self.place.identity) {
                return Err(LinkError::OtherIdentity);
            }
            let own = self.greeting.hello().ok_or(LinkError::Starting)?;
            let hello = exchange(&mut stream, Kind::Hello, own).await?;
            if hello.is_empty() {
                return Err(LinkError::NotReceived);
            }
            let takes_versions = self.greeting.check_hello(self.member, &hello, since)?;
            Ok((stream, takes_versions))
        };
        timeout(self.timeout, connecting).await.unwrap_or(Err(LinkError::Late))
    }

    /// Sends and receives until the connection breaks, then fails the unanswered requests.
    async fn run_connection(
        &self,
        stream: Stream,
        takes_versions: bool,
        first: Outgoing,
        waiting: &mut mpsc::Receiver<Outgoing>,
    ) {
        let (reader, writer) = tokio::io::split(stream);
        let pending = Mutex::new(Pending {
            answers: BTreeMap::new(),
            owed: 0,
            heard: Instant::now(),
            silence_max: self.timeout,
        });
        let versions = takes_versions.then_some(self.greeting.as_ref());
        tokio::select! {
            () = send(BufWriter::new(writer), versions, (first, waiting), &pending) => {}
            () = self.receive(BufReader::new(reader), &pending) => {}
            () = self.reset.notified(), if self.lane == Lane::Bulk => {}
            () = silence(&pending) => {
                self.report(Some(&LinkError::Late));
                self.reset.notify_waiters();
            }
        }
        let unanswered = std::mem::take(&mut lock(&pending).answers);
        for answer in unanswered.into_values() {
            // The caller may have timed out.
            let _delivered = answer.send(Err(LinkError::Broken)).is_ok();
        }
    }

    async fn receive(&self, mut reader: BufReader<ReadHalf<Stream>>, pending: &Mutex<Pending>) {
        while let Ok(Some(message)) = wire::read(&mut reader, wire::MESSAGE_BYTES_MAX).await {
            match message.kind {
                Kind::Standing if self.greeting.observe(self.member, &message.payload) => continue,
                Kind::Reply => {}
                Kind::Standing | Kind::Hello | Kind::Request | Kind::Join => return,
            }
            let answer = {
                let mut pending = lock(pending);
                pending.heard = Instant::now();
                pending.owed = pending.owed.saturating_sub(1);
                pending.answers.remove(&message.sequence)
            };
            if let Some(answer) = answer {
                // The caller may have timed out.
                let _delivered = answer.send(Ok(message.payload)).is_ok();
            }
        }
    }
}

fn fail(outgoing: Outgoing, error: &LinkError) {
    // The caller may have timed out.
    let _delivered = outgoing.answer.send(Err(error.clone())).is_ok();
}

fn unreachable(error: &io::Error) -> LinkError {
    LinkError::Unreachable(error.to_string())
}

/// Connects from this HSM's listening address, so that peers can recognize the machine.
async fn connect(source: IpAddr, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if !source.is_unspecified() && source.is_ipv4() == address.is_ipv4() {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    socket.connect(address).await
}

async fn dial(tls: &PeerTls, address: &str) -> Result<Stream, LinkError> {
    crate::self_tests::permit_output().map_err(|error| unreachable(&error))?;
    let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in resolver::resolve(address).await.map_err(LinkError::Unreachable)? {
        connected = connect(tls.source, address).await.map(|stream| (stream, address));
        if connected.is_ok() {
            break;
        }
    }
    let (stream, address) = connected.map_err(|error| unreachable(&error))?;
    stream.set_nodelay(true).map_err(|error| unreachable(&error))?;
    let name = ServerName::from(address.ip());
    let connector = TlsConnector::from(Arc::clone(&tls.client));
    connector.connect(name, stream).await.map_err(|error| unreachable(&error))
}

async fn exchange(stream: &mut Stream, kind: Kind, payload: Vec<u8>) -> Result<Vec<u8>, LinkError> {
    let exchanged = async {
        wire::write(stream, &Message { kind, sequence: 0, payload }).await?;
        stream.flush().await?;
        wire::read(stream, wire::ANONYMOUS_BYTES_MAX).await
    };
    match exchanged.await {
        Ok(Some(reply)) if reply.kind == kind => Ok(reply.payload),
        Ok(_) => Err(LinkError::Broken),
        Err(error) => Err(unreachable(&error)),
    }
}

/// Sends a join request on its own connection. Returns the responder's identity and its reply.
pub(crate) async fn ask_to_join(
    tls: &PeerTls,
    address: &str,
    request: Vec<u8>,
) -> Result<(Identity, Vec<u8>), LinkError> {
    let asking = async {
        let mut stream = dial(tls, address).await?;
        let who = identity(stream.get_ref().1.peer_certificates()).ok_or(LinkError::Broken)?;
        Ok((who, exchange(&mut stream, Kind::Join, request).await?))
    };
    timeout(JOIN_TIMEOUT, asking).await.unwrap_or(Err(LinkError::Late))
}

async fn send(
    mut writer: BufWriter<WriteHalf<Stream>>,
    versions: Option<&impl DiskVersions>,
    (first, waiting): (Outgoing, &mut mpsc::Receiver<Outgoing>),
    pending: &Mutex<Pending>,
) {
    let (mut sequence, mut version) = (0, 0);
    let mut next = Some(first);
    while let Some(outgoing) = next.take() {
        if outgoing.answer.is_closed() {
            // The caller has timed out, so do not delay later requests with it.
            next = next_request(&mut writer, waiting).await;
            continue;
        }
        sequence += 1;
        {
            let mut pending = lock(pending);
            pending.answers.retain(|_, answer| !answer.is_closed());
            if pending.owed == 0 {
                (pending.heard, pending.silence_max) = (Instant::now(), Duration::ZERO);
            }
            pending.owed += 1;
            pending.silence_max = pending.silence_max.max(outgoing.silence_max);
            pending.answers.insert(sequence, outgoing.answer);
        }
        if let Some(versions) = versions
            && std::mem::replace(&mut version, versions.version()) != version
        {
            let payload = versions.standing();
            let standing = Message { kind: Kind::Standing, sequence: 0, payload };
            if wire::write(&mut writer, &standing).await.is_err() {
                return;
            }
        }
        let message = Message { kind: Kind::Request, sequence, payload: outgoing.request };
        if wire::write(&mut writer, &message).await.is_err() {
            return;
        }
        next = next_request(&mut writer, waiting).await;
    }
}

/// Returns the next request, flushing before it waits for one. `None` when the connection has ended.
async fn next_request(
    writer: &mut BufWriter<WriteHalf<Stream>>,
    waiting: &mut mpsc::Receiver<Outgoing>,
) -> Option<Outgoing> {
    if let Ok(outgoing) = waiting.try_recv() {
        return Some(outgoing);
    }
    writer.flush().await.ok()?;
    waiting.recv().await
}

/// Completes when a reply is owed and the peer has been silent for too long.
async fn silence(pending: &Mutex<Pending>) {
    loop {
        casemate_cluster::runtime::tick(SILENCE_CHECK_INTERVAL).await;
        let pending = lock(pending);
        if pending.owed > 0 && pending.heard.elapsed() >= pending.silence_max {
            return;
        }
    }
}
