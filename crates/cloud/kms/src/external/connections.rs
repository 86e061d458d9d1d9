//! The HTTPS client for one XKS endpoint.
//!
//! The client resolves no names, follows no redirects and uses no HTTP proxy, so it reaches only
//! the addresses that the operator has listed.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_xks::client::Failure;
use casemate_xks::client::reply::Reply;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout_at;
use tokio_rustls::TlsConnector;

use super::proxy_order::{Attempt, Outcome, ProxyOrder};
use crate::limits::{XKS_CONNECTIONS_MAX, XKS_IDLE_SECONDS, XKS_RESPONSE_BYTES_MAX};

type Request = http::Request<Full<Bytes>>;
/// The status and the body.
type Response = (u16, Bytes);

/// An endpoint's settings and the state of its proxies, which all accounts share.
pub(super) struct Server {
    /// The host name that a proxy's certificate must have.
    pub(super) name: ServerName<'static>,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) tls: TlsConnector,
    /// The time limit for a whole call, including the wait for a connection.
    pub(super) timeout: Duration,
    pub(super) proxy_order: Mutex<ProxyOrder>,
    /// The separate state for health checks, because a proxy that passes its health check may still
    /// fail other calls.
    pub(super) probe_order: Mutex<ProxyOrder>,
    /// The certificate chain that each address has presented since monitoring last collected the
    /// chains.
    pub(super) chains: Mutex<BTreeMap<SocketAddr, Vec<Vec<u8>>>>,
}

impl Server {
    pub(super) fn chains(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Vec<Vec<u8>>>> {
        self.chains.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn proxy_order(&self) -> MutexGuard<'_, ProxyOrder> {
        self.proxy_order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to one proxy. Dropping the value closes the socket, whatever the proxy is doing.
struct Connection {
    address: SocketAddr,
    sender: http1::SendRequest<Full<Bytes>>,
    driver: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

fn broken(error: hyper::Error) -> Failure {
    if error.is_parse() {
        return Failure::Malformed("it is not HTTP/1.1, or its headers are too large");
    }
    Failure::Unreachable(error.to_string())
}

impl Connection {
    async fn open(server: &Server, address: SocketAddr) -> Result<Self, Failure> {
        let unreachable = |error: std::io::Error| Failure::Unreachable(error.kind().to_string());
        let stream = TcpStream::connect(address).await.map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;

        let stream = server.tls.connect(server.name.clone(), stream).await;
        let stream = stream.map_err(|error| Failure::Tls(error.to_string()))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        server.chains().insert(address, chain.iter().map(|it| it.to_vec()).collect());

        let mut builder = http1::Builder::new();
        builder.max_header_size(XKS_RESPONSE_BYTES_MAX).max_buf_size(XKS_RESPONSE_BYTES_MAX);
        let handshake = builder.handshake(TokioIo::new(stream));
        let (sender, driver) = handshake.await.map_err(broken)?;
        Ok(Self { address, sender, driver: tokio::spawn(driver).abort_handle() })
    }

    async fn exchange(&mut self, request: Request) -> Result<Response, Failure> {
        self.sender.ready().await.map_err(broken)?;
        let (head, body) = self.sender.send_request(request).await.map_err(broken)?.into_parts();
        match Limited::new(body, XKS_RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => Ok((head.status.as_u16(), body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(Failure::Malformed("it is too large"))
            }
            Err(error) => Err(Failure::Unreachable(error.to_string())),
        }
    }
}

/// One account's connections to one endpoint.
pub(super) struct Connections {
    server: Arc<Server>,
    calls: Semaphore,
    /// The unused connections, each with the time of its last use, oldest first.
    idle: Mutex<VecDeque<(Instant, Connection)>>,
}

impl Connections {
    pub(super) fn new(server: Arc<Server>) -> Self {
        let calls = Semaphore::new(XKS_CONNECTIONS_MAX);
        Self { server, calls, idle: Mutex::default() }
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(Instant, Connection)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections that have been idle for too long, and returns whether any remain.
    pub(super) fn close_idle(&self) -> bool {
        let mut idle = self.idle();
        idle.retain(|(used, it)| {
            used.elapsed().as_secs() < XKS_IDLE_SECONDS && !it.sender.is_closed()
        });
        !idle.is_empty()
    }

    /// Sends `request` to the endpoint's proxies, one after another, until `check` finds an answer
    /// in a reply. A denial counts as an answer.
    ///
    /// The next proxy is tried when the previous one fails, or has used its share of the timeout.
    /// Earlier attempts keep running, so a slow proxy may still be the first to answer.
    pub(super) async fn send<T>(
        &self,
        request: Request,
        is_probe: bool,
        check: impl Fn(Reply<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let server = &*self.server;
        let deadline = Instant::now() + server.timeout;
        let share = server.timeout / u32::try_from(server.addresses.len()).unwrap_or(u32::MAX);
        let Ok(_turn) = timeout_at(deadline.into(), self.calls.acquire()).await else {
            return Err(Failure::TimedOut);
        };

        let proxy_order = if is_probe { &server.probe_order } else { &server.proxy_order };
        let proxy_order = || proxy_order.lock().unwrap_or_else(PoisonError::into_inner);
        let order = proxy_order().order(&server.addresses, Instant::now());

        let mut attempts = Vec::new();
        let mut running = FuturesUnordered::new();
        let answer = loop {
            if let Some(&address) = order.get(attempts.len()) {
                let position = attempts.len();
                let asking = self.ask(address, request.clone(), is_probe);
                running.push(async move { (position, asking.await) });
                attempts.push(Attempt {
                    address,
                    outcome: Outcome::Silent,
                    failure: Failure::TimedOut,
                });
            }

            let is_last = attempts.len() == order.len();
            let until = if is_last { deadline } else { deadline.min(Instant::now() + share) };
            let (position, response) = match timeout_at(until.into(), running.next()).await {
                Ok(Some(finished)) => finished,
                Err(_) if until < deadline => continue,
                Ok(None) | Err(_) => break None,
            };

            let result = response.and_then(|(status, body)| check((status, &body)));
            let attempt = &mut attempts[position];
            attempt.outcome = Outcome::of(result.as_ref().err());
            match result {
                Err(failure) if attempt.outcome != Outcome::Answered => attempt.failure = failure,
                answer => break Some(answer),
            }
        };

        proxy_order().note(&attempts, Instant::now());
        answer.unwrap_or_else(|| {
            let closest = attempts.into_iter().max_by_key(|it| it.outcome);
            Err(closest.map_or(Failure::TimedOut, |it| it.failure))
        })
    }

    fn take_idle(&self, address: SocketAddr) -> Option<Connection> {
        let mut idle = self.idle();
        let newest = idle.iter().rposition(|(_, it)| it.address == address)?;
        idle.remove(newest).map(|(_, connection)| connection)
    }

    async fn ask(
        &self,
        address: SocketAddr,
        request: Request,
        is_probe: bool,
    ) -> Result<Response, Failure> {
        // A probe opens a new connection, because an existing one would hide that the proxy's
        // certificate has expired or was renewed.
        if is_probe {
            return Box::pin(Connection::open(&self.server, address))
                .await?
                .exchange(request)
                .await;
        }

        if let Some(connection) = self.take_idle(address) {
            match self.exchange(connection, request.clone()).await {
                // The proxy may have closed the idle connection. Every XKS call is safe to repeat.
                Err(Failure::Unreachable(_)) => {}
                result => return result,
            }
        }
        self.exchange(Box::pin(Connection::open(&self.server, address)).await?, request).await
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request,
    ) -> Result<Response, Failure> {
        let response = connection.exchange(request).await?;
        self.idle().push_back((Instant::now(), connection));
        Ok(response)
    }
}
