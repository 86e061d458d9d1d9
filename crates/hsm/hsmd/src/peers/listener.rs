//! The accepting side of the peer port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection_limiter::{ConnectionLimiter, Slot};
use super::tls::{PeerTls, identity};
use super::wire::{self, Kind, Message};
use super::{Inbound, Peer, Refusal};
use crate::server::RejectionLog;

/// The peer port's limits.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Concurrent unauthenticated connections, including join requests.
    pub(crate) anonymous: usize,
    /// Concurrent connections per member. It needs two, and replaces broken ones before this side notices.
    pub(crate) per_member: usize,
    /// Requests per connection whose replies are not sent yet. A reply can hold 1 MiB, and the peer might not read it.
    pub(crate) in_flight: usize,
    /// KiB of requests in progress per connection. Further requests wait in the socket.
    pub(crate) memory_kib: u32,
    /// The deadline for the TLS handshake and the first exchange.
    pub(crate) greeting: Duration,
    /// How long a member may be silent. Members send a message each second.
    pub(crate) idle: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            anonymous: 64,
            per_member: 4,
            in_flight: 64,
            memory_kib: 32 << 10,
            greeting: Duration::from_secs(5),
            idle: Duration::from_secs(60),
        }
    }
}

type Stream = TlsStream<TcpStream>;

struct Port<H> {
    handler: Arc<H>,
    limits: Limits,
    limiter: Arc<ConnectionLimiter>,
    rejections: RejectionLog,
}

/// Accepts connections forever.
pub(crate) async fn listen<H: Inbound>(
    listener: std::net::TcpListener,
    tls: Arc<PeerTls>,
    handler: Arc<H>,
    limits: Limits,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let limiter = ConnectionLimiter::new(limits.anonymous, limits.per_member);
    let port = Arc::new(Port { handler, limits, limiter, rejections: RejectionLog::default() });
    let acceptor = TlsAcceptor::from(Arc::clone(&tls.server));
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection between HSMs could not be accepted");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let (port, acceptor) = (Arc::clone(&port), acceptor.clone());
        let (slot, evicted) = port.limiter.enter(peer.ip());
        tokio::spawn(async move {
            tokio::select! {
                served = serve(&port, &acceptor, (stream, peer), &slot) => {
                    if let Err(error) = served {
                        tracing::debug!(%error, %peer, "a connection between HSMs ended");
                    }
                }
                _ = evicted => port.rejections.log(peer, &"evicted by the connection limit of the peer port"),
            }
        });
    }
}

/// Authenticates a connection, and serves it if it is a member's.
async fn serve<H: Inbound>(
    port: &Arc<Port<H>>,
    acceptor: &TlsAcceptor,
    (stream, peer): (TcpStream, SocketAddr),
    slot: &Slot,
) -> io::Result<()> {
    crate::self_tests::permit_output()?;
    stream.set_nodelay(true)?;
    let greeting = greet(port, acceptor, stream, peer);
    let Some((stream, member)) = timeout(port.limits.greeting, greeting).await?? else {
        return Ok(());
    };
    slot.belongs_to(member.number);
    let served = serve_member(port, stream, &member).await;
    if let Err(error) = &served
        && error.kind() == io::ErrorKind::InvalidData
    {
        port.rejections
            .log(peer, &format_args!("HSM {} sent an invalid message: {error}", member.number));
    }
    served
}

/// Handles the first message. Returns the connection only for an accepted member.
async fn greet<H: Inbound>(
    port: &Port<H>,
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    peer: SocketAddr,
) -> io::Result<Option<(Stream, Peer)>> {
    let since = Instant::now();
    let mut stream = acceptor.accept(stream).await?;
    let who = identity(stream.get_ref().1.peer_certificates())
        .ok_or_else(|| io::Error::other("the peer presented no certificate"))?;
    let Some(first) = wire::read(&mut stream, wire::ANONYMOUS_BYTES_MAX).await? else {
        return Ok(None);
    };
    match first.kind {
        Kind::Join => {
            let payload = port.handler.join(who, peer.ip().to_canonical(), first.payload).await;
            answer(&mut stream, Kind::Join, payload).await?;
            Ok(None)
        }
        Kind::Hello => match port.handler.receive(&who, &first.payload, since) {
            Ok(member) => {
                answer(&mut stream, Kind::Hello, port.handler.hello()).await?;
                Ok(Some((stream, member)))
            }
            Err(refusal) => {
                if refusal != Refusal::Unclear {
                    port.rejections.log(peer, &format_args!("peer rejected: {refusal}"));
                }
                answer(&mut stream, Kind::Hello, port.handler.refuse(&refusal)).await?;
                Ok(None)
            }
        },
        Kind::Request | Kind::Reply | Kind::Standing => {
            Err(io::Error::other("the peer sent no hello"))
        }
    }
}

async fn answer(stream: &mut Stream, kind: Kind, payload: Vec<u8>) -> io::Result<()> {
    wire::write(stream, &Message { kind, sequence: 0, payload }).await?;
    stream.flush().await?;
    if kind == Kind::Join { stream.shutdown().await } else { Ok(()) }
}

/// A connection's allowance of requests and memory.
struct Budget {
    requests: Arc<Semaphore>,
    memory: Arc<Semaphore>,
}

/// One request's share of the budget, held until its reply is sent.
type Share = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// Messages to send together, and the share that they hold.
type Answer = (Vec<Message>, Share);

impl Budget {
    async fn take(&self, bytes: usize, most: u32) -> io::Result<Share> {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).saturating_add(1).min(most);
        let request = Arc::clone(&self.requests).acquire_owned().await;
        let memory = Arc::clone(&self.memory).acquire_many_owned(kib).await;
        Ok((request.map_err(io::Error::other)?, memory.map_err(io::Error::other)?))
    }
}

async fn serve_member<H: Inbound>(
    port: &Arc<Port<H>>,
    stream: Stream,
    member: &Peer,
) -> io::Result<()> {
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let (replies, outgoing) = mpsc::channel(port.limits.in_flight);
    let read = read_requests(port, &mut reader, member, &replies);
    tokio::select! {
        read = read => read,
        () = write_replies(BufWriter::new(writer), outgoing) => Ok(()),
    }
}

async fn read_requests<H: Inbound>(
    port: &Arc<Port<H>>,
    reader: &mut BufReader<ReadHalf<Stream>>,
    member: &Peer,
    replies: &mpsc::Sender<Answer>,
) -> io::Result<()> {
    let limits = port.limits;
    let budget = Budget {
        requests: Arc::new(Semaphore::new(limits.in_flight)),
        memory: Arc::new(Semaphore::new(usize::try_from(limits.memory_kib).unwrap_or(usize::MAX))),
    };
    let sent_version = Arc::new(AtomicU64::new(0));
    loop {
        let header = wire::read_header(reader, wire::MESSAGE_BYTES_MAX);
        let Some(announced) = timeout(limits.idle, header).await?? else { return Ok(()) };
        // Reserve before reading, so that an unread payload takes no memory.
        let share = budget.take(announced.length, limits.memory_kib).await?;
        let payload = wire::read_payload(reader, announced);
        let message = timeout(limits.idle, payload).await??;
        crate::self_tests::permit_output()?;
        if !port.handler.is_admitted(member) {
            return Err(io::Error::other("the peer was removed or has restarted"));
        }
        match message.kind {
            Kind::Standing if port.handler.observe(member.number, &message.payload) => continue,
            Kind::Standing => return Err(io::Error::other("the peer is fenced")),
            Kind::Request => {}
            Kind::Hello | Kind::Reply | Kind::Join => {
                let cause = "expected a request";
                return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
            }
        }
        let (port, replies, sent_version) =
            (Arc::clone(port), replies.clone(), Arc::clone(&sent_version));
        let (from, takes_versions) = (member.number, member.start.is_some());
        tokio::spawn(async move {
            let payload = port.handler.serve(from, message.payload).await;
            let reply = Message { kind: Kind::Reply, sequence: message.sequence, payload };
            let mut messages = Vec::with_capacity(2);
            // The version precedes the reply, so that a rollback of what the reply acknowledges is detectable.
            let version = port.handler.version();
            if takes_versions && sent_version.swap(version, Ordering::Relaxed) != version {
                let payload = port.handler.standing();
                messages.push(Message { kind: Kind::Standing, sequence: 0, payload });
            }
            messages.push(reply);
            if replies.send((messages, share)).await.is_err() {
                tracing::debug!(from, "dropped a reply for a closed connection");
            }
        });
    }
}

async fn write_replies(
    mut writer: BufWriter<WriteHalf<Stream>>,
    mut outgoing: mpsc::Receiver<Answer>,
) {
    while let Some(first) = outgoing.recv().await {
        let mut next = Some(first);
        while let Some((messages, _share)) = next {
            for message in messages {
                if wire::write(&mut writer, &message).await.is_err() {
                    return;
                }
            }
            next = outgoing.try_recv().ok();
        }
        if writer.flush().await.is_err() {
            return;
        }
    }
}
