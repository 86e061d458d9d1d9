//! The provider port (2225): TLS 1.3 with a client certificate under the installation CA.
//!
//! It has threads of its own and answers from the moment the daemon starts, so the provider can
//! tell a daemon that is joining, empty or busy from one that is down.

mod credentials;
mod handler;
mod pool_key;
mod pool_key_pipe;
mod zeroize;

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use casemate_crypto::Secret;
use casemate_protocol::messages::Reply;
use casemate_protocol::messages::provider::{MESSAGE_BYTES_MAX, Operation, PoolRequest, Request};
use casemate_protocol::{Error, frame};
use credentials::unusable;
pub(crate) use credentials::{ProviderConfig, ProviderPortError};
pub(crate) use handler::{Phase, Progress};
pub(crate) use pool_key::PoolKey;
pub(crate) use pool_key_pipe::PoolKeyPipe;
use prost::Message as _;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::configuration::Configuration;
use crate::self_tests;

const CONNECTIONS_MAX: usize = 32;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Sees each request before the daemon does.
pub(crate) trait Gate: Send + Sync {
    /// Answers the request in `frame`, or returns `None` to let its `operation` pass.
    fn screen(
        &self,
        peer: SocketAddr,
        frame: &[u8],
        operation: Option<&Operation>,
    ) -> Option<Reply>;
    /// Called after the answer has been sent.
    fn replied(&self);
}

pub(crate) struct ProviderPort {
    listener: TcpListener,
    tls: Arc<ServerConfig>,
}

impl ProviderPort {
    /// Reads the certificates and binds the address. Must run before the sandbox closes.
    pub(crate) fn bind(config: &ProviderConfig) -> Result<Self, ProviderPortError> {
        let tls = config.tls()?;
        let listener = TcpListener::bind(config.listen).map_err(unusable("listen"))?;
        Ok(Self { listener, tls: Arc::new(tls) })
    }

    /// Serves the port, if one is configured, until the process ends.
    pub(crate) fn start(
        port: Option<Self>,
        configuration: &Configuration,
        gate: Option<Arc<dyn Gate>>,
    ) -> io::Result<Progress> {
        let Some(Self { listener, tls }) = port else { return Ok(Progress::unobserved()) };
        let progress = Progress::observed(configuration.pool_key.clone());
        let data_directory = configuration.data_directory.clone();
        let service = Arc::new(Service { tls, progress: progress.clone(), data_directory, gate });
        spawn(move || {
            loop {
                if let Err(error) = service.accept(&listener) {
                    tracing::debug!(%error, "cannot accept a provider connection");
                    std::thread::sleep(Duration::from_millis(50));
                }
            }
        })?;
        Ok(progress)
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name("casemate-provider".to_owned()).spawn(work).map(drop)
}

struct Service {
    tls: Arc<ServerConfig>,
    progress: Progress,
    data_directory: PathBuf,
    gate: Option<Arc<dyn Gate>>,
}

impl Service {
    fn accept(self: &Arc<Self>, listener: &TcpListener) -> io::Result<()> {
        let (socket, peer) = listener.accept()?;
        if Arc::strong_count(self) > CONNECTIONS_MAX {
            return Err(io::Error::other("too many connections"));
        }
        let service = Arc::clone(self);
        spawn(move || {
            if let Err(error) = service.serve(socket, peer) {
                tracing::debug!(%peer, %error, "a provider connection ended");
            }
        })
    }

    fn serve(&self, mut socket: TcpStream, peer: SocketAddr) -> io::Result<()> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        socket.set_write_timeout(Some(IDLE_TIMEOUT))?;
        let mut session = ServerConnection::new(Arc::clone(&self.tls)).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        socket.set_read_timeout(Some(IDLE_TIMEOUT))?;
        let mut stream = StreamOwned::new(session, socket);
        loop {
            let (sequence, request) = frame::read_message(&mut stream, MESSAGE_BYTES_MAX)?;
            let mut send =
                |reply: Reply| frame::write_message(&mut stream, sequence, &reply.encode_to_vec());
            let request = Secret::from_vec(request);
            let operation = Request::decode(request.expose()).map(|request| request.operation);
            if let (Some(gate), Ok(operation)) = (&self.gate, &operation)
                && let Some(reply) = gate.screen(peer, request.expose(), operation.as_ref())
            {
                let sent = send(reply);
                gate.replied();
                sent?;
                continue;
            }
            let Ok(pool) = PoolRequest::decode(request.expose()) else {
                send(Reply::error(Error::Malformed))?;
                continue;
            };
            match operation {
                Ok(Some(Operation::Zeroize(_))) => zeroize::and_exit(&self.data_directory, send),
                Ok(Some(operation))
                    if !matches!(operation, Operation::Health(_))
                        && self_tests::permit_output().is_err() =>
                {
                    send(Reply::error(Error::SelfTestFailed))?;
                }
                Ok(Some(operation)) => {
                    let mut reply = self.progress.answer(peer.ip(), operation, &pool.signature);
                    casemate_crypto::wipe::stack();
                    self_tests::screen(&mut reply);
                    send(reply)?;
                }
                Ok(None) if pool.approve_successor_of.is_empty() => {
                    send(Reply::error(Error::UnknownRequest))?;
                }
                Ok(None) => {
                    let mut reply = self.progress.approve(&pool.approve_successor_of);
                    casemate_crypto::wipe::stack();
                    self_tests::screen(&mut reply);
                    send(reply)?;
                }
                Err(_) => send(Reply::error(Error::Malformed))?,
            }
        }
    }
}
