//! Accepts connections and speaks HTTP/1.1 on them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use casemate_installation::Backend;
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_service::{http, socket};
use ipnet::IpNet;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::proxy_protocol;
use super::router::Router;
use super::tls::Certificate;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is closed when no request begins during one whole interval.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Beyond the configured limit, this many further connections are accepted for one short request
/// each. That keeps the health endpoints reachable on a busy front end.
const SPARE_CONNECTIONS: usize = 32;
const SPARE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Listener {
    socket: TcpListener,
    tls: Option<Arc<Certificate>>,
    balancers: Vec<IpNet>,
    slots: Arc<Semaphore>,
    spare_slots: Arc<Semaphore>,
}

impl Listener {
    /// Binds the configured addresses without serving them. A command does this to keep a front end
    /// from starting while it runs.
    pub(crate) fn bind_all(backend: &Backend) -> Result<Vec<Self>> {
        let certificate = Certificate::load(&backend.config).exit(Exit::Configuration)?;
        Self::bind(&backend.config, &backend.runtime, Some(Arc::new(certificate)), None)
    }

    /// Binds `listen` and, if it is set, `http_listen`. `tls` applies only to `listen`. `bound` is
    /// a socket for `listen`, if the caller has already bound one.
    pub(crate) fn bind(
        config: &Config,
        runtime: &Runtime,
        tls: Option<Arc<Certificate>>,
        bound: Option<std::net::TcpListener>,
    ) -> Result<Vec<Self>> {
        let slots = Arc::new(Semaphore::new(config.limits.connections.get().into()));
        let bind = |address: SocketAddr, bound: Option<std::net::TcpListener>, tls, balancers| {
            let socket = if let Some(bound) = bound {
                let _runtime = runtime.enter();
                bound.set_nonblocking(true)?;
                TcpListener::from_std(bound)?
            } else {
                socket::bind(runtime, address)?
            };
            let spare_slots = Arc::new(Semaphore::new(SPARE_CONNECTIONS));
            Ok(Self { socket, tls, balancers, slots: Arc::clone(&slots), spare_slots })
        };

        let main = bind(config.listen, bound, tls, config.proxy_protocol_from.clone());
        config
            .http_listen
            .map(|address| bind(address, None, None, Vec::new()))
            .into_iter()
            .chain([main])
            .collect()
    }

    /// Serves until `stop` changes. Each connection holds a clone of `stop` until it is closed.
    pub(crate) async fn run(self, router: Arc<Router>, mut stop: watch::Receiver<()>) {
        while let Some((stream, peer)) = socket::accept(&self.socket, &mut stop).await {
            let regular = Arc::clone(&self.slots).try_acquire_owned();
            let spare = regular.is_err();
            let Ok(slot) = regular.or_else(|_| Arc::clone(&self.spare_slots).try_acquire_owned())
            else {
                continue;
            };

            let (router, stop) = (Arc::clone(&router), stop.clone());
            let tls = self.tls.as_deref().map(Certificate::acceptor);
            let address = peer.ip().to_canonical();
            let is_proxied = self.balancers.iter().any(|block| block.contains(&address));
            let connection = Connection { router, stop, peer: address, is_proxied, spare };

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
    is_proxied: bool,
    spare: bool,
}

impl Connection {
    async fn run(mut self, mut stream: TcpStream, tls: Option<TlsAcceptor>) -> Result<()> {
        stream.set_nodelay(true)?;
        // The PROXY header is mandatory on a balancer's connections. If it were optional, a client
        // behind a balancer that omits it could send a forged one.
        if self.is_proxied {
            let client =
                timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read_client(&mut stream)).await??;
            self.peer = client.unwrap_or(self.peer);
        }

        let served = match tls {
            Some(tls) => {
                let stream = timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream)).await??;
                self.serve(Box::new(stream), true).await
            }
            None => self.serve(&mut stream, false).await,
        };
        socket::close(stream).await?;
        served
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin, secure: bool) -> Result<()> {
        let Self { router, stop, peer, spare, .. } = self;
        let router = &router;
        let answer = |request| async move {
            if spare {
                router.route_probe(request)
            } else {
                router.route(request, peer, secure).await
            }
        };

        let connection =
            http::Connection { keep_alive: !spare, idle_interval: IDLE_INTERVAL, stop };
        connection.serve_unless(Some(&|| router.sheds_clients()), stream, answer).await
    }
}
