//! Serves the client port of an empty HSM until a backup is restored onto it.
//!
//! It speaks the client protocol, but only the requests that [`EmptyModule`] answers, with one thread per connection.
//! Its certificate is self-signed, so the customer authenticates it by the fingerprint in its log.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use casemate_cluster::disk::Disk;
use casemate_hsm::{EmptyModule, Restored, SystemEntropy, identity_certificate};
use casemate_protocol::frame::{read_message, write_message};
use casemate_protocol::limits::HELLO_BYTES_MAX;
use casemate_protocol::messages::{ClientHello, PROTOCOL_MAX, PROTOCOL_MIN, ServerHello};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use prost::Message as _;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::configuration::Configuration;
use crate::notify::notify;
use crate::provider_port::{Phase, Progress};
use crate::sealing_provider::SealingProvider;
use crate::source_filter::{NOT_ADMITTED, Path, SourceFilter};
use crate::start::{StartError, StopReason};
use crate::{attester, module};

/// The largest backup record: a snapshot chunk plus the largest object, or all users and members.
const RECORD_BYTES_MAX: usize = 8 << 20;
const CONNECTIONS_MAX: usize = 8;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to check for shutdown.
const POLL_MS: u8 = 50;
/// How often to look for a relay's header.
const HEADER_POLLS: u32 = 100;

/// Whether to wait for a backup: `restore` is set, and the directory holds at most an interrupted attempt.
pub(crate) fn is_wanted(
    configuration: &Configuration,
    disk: &dyn Disk,
    provider: &SealingProvider,
) -> Result<bool, StartError> {
    let empty = !casemate_cluster::has_log(disk)? || provider.was_creating();
    Ok(configuration.restore && provider.read()?.is_none() && empty)
}

/// Waits for a backup, or returns the reason to stop before one arrives.
pub(crate) fn wait(
    configuration: &Configuration,
    provider: &SealingProvider,
    (listener, filter): (&TcpListener, &SourceFilter),
    stop: &Receiver<StopReason>,
    progress: &Progress,
) -> Result<Result<Restored, StopReason>, StartError> {
    let address = listener.local_addr().map_err(StartError::Waiting)?;
    let this = module::new_hsm(configuration, provider, address);
    let empty =
        EmptyModule::new(this, Box::new(SystemEntropy))?.with_attester(attester::of(provider));
    let empty = Arc::new(if configuration.provider.is_some() { empty.hosted() } else { empty });
    let certificate = CertificateDer::from(identity_certificate(empty.id(), empty.identity())?);
    let key = PrivatePkcs8KeyDer::from(empty.identity().expose().to_vec());
    let crypto = crate::approved_tls::provider();
    let tls = ServerConfig::builder_with_provider(crypto)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|tls| {
            tls.with_no_client_auth().with_single_cert(vec![certificate], PrivateKeyDer::Pkcs8(key))
        });
    let tls = Arc::new(tls.map_err(StartError::Peers)?);
    let module = empty.fingerprint();
    tracing::info!(%address, %module, "waiting for a backup: `casemate cluster restore BACKUP --key FILE --address HOST:PORT --module FINGERPRINT`");
    // The wait may take days, longer than systemd's start timeout.
    notify("READY=1");
    let (restored, completed) = channel();
    progress.enter(Phase::Empty(Arc::clone(&empty), restored.clone()));
    listener.set_nonblocking(true).map_err(StartError::Waiting)?;
    let outcome = loop {
        if let Ok(restored) = completed.try_recv() {
            break Ok(restored);
        }
        if let Ok(stop) = stop.try_recv() {
            break Err(stop);
        }
        if configuration.until_input_ends && has_input_ended() {
            break Err(Signal::SIGTERM.into());
        }
        let mut waiting = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        // `accept` below reports any error.
        let _ready = poll(&mut waiting, PollTimeout::from(POLL_MS)).is_ok();
        let Ok((stream, peer)) = listener.accept() else { continue };
        let Some(path) = filter.load().screen(peer) else { continue };
        if Arc::strong_count(&empty) > CONNECTIONS_MAX {
            tracing::warn!(%peer, "connection limit reached: closing the connection");
            continue;
        }
        let (empty, tls, restored) = (Arc::clone(&empty), Arc::clone(&tls), restored.clone());
        let thread = std::thread::Builder::new().name("casemate-restore".to_owned());
        let filter = Arc::clone(filter);
        let serve = move || {
            let served = identify(&filter, &stream, peer, path).and_then(|(client, path)| {
                serve(stream, || filter.load().admits(client, path), tls, &empty, &restored)
            });
            if let Err(error) = served {
                tracing::debug!(%peer, %error, "a connection ended");
            }
        };
        thread.spawn(serve).map_err(StartError::Thread)?;
    };
    progress.enter(Phase::Starting);
    listener.set_nonblocking(false).map_err(StartError::Waiting)?;
    Ok(outcome)
}

/// Whether the other end of standard input was closed.
fn has_input_ended() -> bool {
    let input = io::stdin();
    let mut input = [PollFd::new(input.as_fd(), PollFlags::empty())];
    let polled = poll(&mut input, PollTimeout::ZERO).is_ok();
    polled && input.iter().any(|found| found.any().unwrap_or(false))
}

fn identify(
    filter: &SourceFilter,
    stream: &TcpStream,
    peer: SocketAddr,
    path: Path,
) -> io::Result<(SocketAddr, Path)> {
    if path != Path::Undecided {
        return Ok((peer, path));
    }
    for _ in 0..HEADER_POLLS {
        if let Some(found) = filter.load().identify(peer, stream)? {
            return Ok(found);
        }
        std::thread::sleep(Duration::from_millis(POLL_MS.into()));
    }
    Err(io::ErrorKind::TimedOut.into())
}

fn serve(
    stream: TcpStream,
    is_admitted: impl Fn() -> bool,
    tls: Arc<ServerConfig>,
    module: &EmptyModule,
    completed: &Sender<Restored>,
) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    stream.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let session = ServerConnection::new(tls).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(session, stream);
    let (_, hello) = read_message(&mut stream, HELLO_BYTES_MAX)?;
    let hello = ClientHello::decode(hello.as_slice()).map_err(io::Error::other)?;
    let mut answer = ServerHello { connections: 1, ..ServerHello::default() };
    if hello.protocol_min <= PROTOCOL_MAX && hello.protocol_max >= PROTOCOL_MIN {
        answer.protocol = hello.protocol_max.min(PROTOCOL_MAX);
    } else {
        answer.error = Some(casemate_protocol::Error::VersionUnsupported.into());
    }
    write_message(&mut stream, 0, &answer.encode_to_vec())?;
    loop {
        let (sequence, request) = read_message(&mut stream, RECORD_BYTES_MAX)?;
        if !is_admitted() {
            return Err(io::Error::other(NOT_ADMITTED));
        }
        crate::self_tests::permit_output()?;
        let mut taken = module.answer(request.into());
        crate::self_tests::screen(&mut taken.reply);
        write_message(&mut stream, sequence, &taken.reply.encode_to_vec())?;
        if let Some(restored) = taken.restored {
            return completed.send(*restored).map_err(io::Error::other);
        }
    }
}
