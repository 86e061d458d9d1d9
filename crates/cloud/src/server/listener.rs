//! Accepts connections and speaks HTTP/1.1 on them.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use casemate_aws_wire::limits::HEADER_BYTES;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::router::Router;
use super::tls::Certificate;
use crate::backend::Backend;
use crate::config::Config;
use crate::error::{Context as _, Exit, Result};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is closed when no request begins during one whole interval.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long requests in progress may take when their connection is to be closed.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const LINGER: Duration = Duration::from_secs(1);
/// Beyond the configured limit, this many connections get one quick answer each.
const SPARE_CONNECTIONS: usize = 32;
const SPARE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Listener {
    socket: TcpListener,
    tls: Option<Arc<Certificate>>,
    slots: Arc<Semaphore>,
    spare_slots: Arc<Semaphore>,
}

impl Listener {
    /// Binds the configured addresses, which keeps a front end from starting beside a command.
    pub(crate) fn bind_all(backend: &Backend) -> Result<Vec<Self>> {
        let certificate = Certificate::load(&backend.config).exit(Exit::Configuration)?;
        Self::bind(&backend.config, &backend.runtime, Some(Arc::new(certificate)))
    }

    /// `tls` applies to `listen`.
    pub(crate) fn bind(
        config: &Config,
        runtime: &Runtime,
        tls: Option<Arc<Certificate>>,
    ) -> Result<Vec<Self>> {
        let slots = Arc::new(Semaphore::new(config.limits.connections.get().into()));
        let bind = |address: SocketAddr, tls| {
            let socket = runtime.block_on(TcpListener::bind(address)).map_err(|error| {
                let exit =
                    if error.kind() == ErrorKind::AddrInUse { Exit::InUse } else { Exit::Failed };
                exit.because(format!("cannot listen on {address}: {error}"))
            })?;
            let spare_slots = Arc::new(Semaphore::new(SPARE_CONNECTIONS));
            Ok(Self { socket, tls, slots: Arc::clone(&slots), spare_slots })
        };
        let main = bind(config.listen, tls);
        config.http_listen.map(|address| bind(address, None)).into_iter().chain([main]).collect()
    }

    /// Serves until `stop` changes. Each connection holds a clone of `stop` until it is closed.
    pub(crate) async fn run(self, router: Arc<Router>, mut stop: watch::Receiver<()>) {
        loop {
            let accepted = tokio::select! {
                accepted = self.socket.accept() => accepted,
                _ = stop.changed() => return,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(200)).await;
                    continue;
                }
            };
            let regular = Arc::clone(&self.slots).try_acquire_owned();
            let spare = regular.is_err();
            let Ok(slot) = regular.or_else(|_| Arc::clone(&self.spare_slots).try_acquire_owned())
            else {
                continue;
            };
            let (router, stop) = (Arc::clone(&router), stop.clone());
            let tls = self.tls.as_deref().map(Certificate::acceptor);
            let connection = Connection { router, stop, peer: peer.ip().to_canonical(), spare };
            tokio::spawn(async move {
                let limit = if spare { SPARE_TIMEOUT } else { Duration::MAX };
                if let Ok(Err(error)) = timeout(limit, connection.run(stream, tls)).await {
                    tracing::debug!(%error, %peer, "connection failed");
                }
                drop(slot);
            });
        }
    }
}

struct Connection {
    router: Arc<Router>,
    stop: watch::Receiver<()>,
    peer: IpAddr,
    spare: bool,
}

impl Connection {
    async fn run(self, mut stream: TcpStream, tls: Option<TlsAcceptor>) -> Result<()> {
        stream.set_nodelay(true)?;
        let served = match tls {
            Some(tls) => {
                let stream = timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream)).await??;
                self.serve(Box::new(stream), true).await
            }
            None => self.serve(&mut stream, false).await,
        };
        // Closing with unread input would reset the connection and lose the refusal of that input.
        stream.shutdown().await?;
        timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await??;
        served
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin, secure: bool) -> Result<()> {
        let Self { router, mut stop, peer, spare } = self;
        let (router, used) = (&router, &AtomicBool::new(false));
        let service = hyper::service::service_fn(|request| async move {
            used.store(true, Ordering::Relaxed);
            Ok::<_, Infallible>(if spare {
                router.route_probe(request)
            } else {
                router.route(request, peer, secure).await
            })
        });
        // With `half_close`, a client that hangs up does not cancel its call halfway.
        let connection = http1::Builder::new()
            .half_close(true)
            // As AWS spells them. libmongocrypt compares `Content-Length` case-sensitively.
            .title_case_headers(true)
            .keep_alive(!spare)
            .max_buf_size(HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        loop {
            tokio::select! {
                served = &mut connection => return Ok(served?),
                () = sleep(IDLE_INTERVAL) => if !used.swap(false, Ordering::Relaxed) { break },
                _ = stop.changed() => break,
            }
        }
        connection.as_mut().graceful_shutdown();
        Ok(timeout(DRAIN_TIMEOUT, connection).await??)
    }
}
