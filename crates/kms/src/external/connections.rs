//! HTTPS to one proxy. It resolves no name, follows no redirect and uses no HTTP proxy, so it
//! reaches only the addresses that the operator has listed.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_xks::client::Failure;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::limits::{XKS_CONNECTIONS_MAX, XKS_IDLE_SECONDS, XKS_RESPONSE_BYTES_MAX};

type Request = http::Request<Full<Bytes>>;
/// The status and the body.
pub(crate) type Response = (u16, Bytes);

pub(super) struct Server {
    /// What its certificate must name.
    pub(super) name: ServerName<'static>,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) tls: TlsConnector,
    /// For a whole call, including the wait for a connection.
    pub(super) timeout: Duration,
}

/// Dropping it closes the socket, whatever the proxy is doing.
struct Connection {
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
        let mut builder = http1::Builder::new();
        let handshake =
            builder.max_buf_size(XKS_RESPONSE_BYTES_MAX).handshake(TokioIo::new(stream));
        let (sender, driver) = handshake.await.map_err(broken)?;
        Ok(Self { sender, driver: tokio::spawn(driver).abort_handle() })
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
    /// With the time of their last use, oldest first.
    idle: Mutex<VecDeque<(Instant, Connection)>>,
    /// Counts the connections that were opened, so that the addresses take turns.
    opened: AtomicUsize,
}

impl Connections {
    pub(super) fn new(server: Arc<Server>) -> Self {
        let calls = Semaphore::new(XKS_CONNECTIONS_MAX);
        Self { server, calls, idle: Mutex::default(), opened: AtomicUsize::new(0) }
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(Instant, Connection)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether any connection is left.
    pub(super) fn close_idle(&self) -> bool {
        let mut idle = self.idle();
        idle.retain(|(used, it)| {
            used.elapsed().as_secs() < XKS_IDLE_SECONDS && !it.sender.is_closed()
        });
        !idle.is_empty()
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, Failure> {
        let call = async {
            let _turn = self.calls.acquire().await;
            let reused = self.idle().pop_back();
            if let Some((_, connection)) = reused {
                match self.exchange(connection, request.clone()).await {
                    // The proxy may have closed it meanwhile. Every call is safe to repeat.
                    Err(Failure::Unreachable(_)) => {}
                    result => return result,
                }
            }
            self.exchange(Box::pin(self.open()).await?, request).await
        };
        timeout(self.server.timeout, call).await.unwrap_or(Err(Failure::TimedOut))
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

    /// Each address has an equal share of the time, so that a silent one leaves some for the rest.
    async fn open(&self) -> Result<Connection, Failure> {
        let Server { addresses, timeout: whole, .. } = &*self.server;
        let share = *whole / u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        let first = self.opened.fetch_add(1, Ordering::Relaxed) % addresses.len();
        let mut failure = Failure::TimedOut;
        for address in addresses.iter().cycle().skip(first).take(addresses.len()) {
            match timeout(share, Connection::open(&self.server, *address)).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(cause)) => failure = cause,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}
