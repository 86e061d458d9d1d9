//! Accepts the client connections of one interface, and copies their bytes to and from its HSM.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use casemate_protocol::messages::admission::relay_header;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, copy_buf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::table::{CLIENT_PORT, Route};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one direction of a connection may continue after the other has ended.
const LINGER: Duration = Duration::from_secs(1);
/// Large enough for one TLS record.
const BUFFER_BYTES: usize = 17 << 10;
const KEEPALIVE_SECONDS: u32 = 20;
const DEAD_PEER_MS: u32 = 60_000;

/// The settings that can change while an interface is serving.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) route: Route,
    /// The relay's own address, from which the HSM expects relayed connections.
    pub(crate) source: Ipv4Addr,
    pub(crate) connections_max: usize,
}

/// Serves until the sender of `settings` is dropped, which ends all connections.
pub(crate) async fn serve(
    id: String,
    listener: TcpListener,
    mut settings: watch::Receiver<Settings>,
) {
    let mut connections = JoinSet::new();
    let mut refused = 0_u64;
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            changed = settings.changed() => if changed.is_ok() { continue } else { return },
        };

        let settings = settings.borrow().clone();
        match accepted {
            Ok((client, _)) if connections.len() < settings.connections_max => {
                connections.spawn(async move {
                    if let Err(error) = forward(client, &settings).await {
                        tracing::debug!(%error, claim = settings.route.claim, "a connection ended");
                    }
                });
            }
            Ok(_) => {
                refused += 1;
                if refused.is_power_of_two() {
                    tracing::warn!(interface = id, refused, "connection limit reached");
                }
            }
            Err(error) => {
                tracing::warn!(interface = id, %error, "cannot accept a connection");
                sleep(LINGER).await;
            }
        }
    }
}

fn prepare(socket: &TcpStream) -> io::Result<()> {
    setsockopt(socket, sockopt::KeepAlive, &true)?;
    setsockopt(socket, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    setsockopt(socket, sockopt::TcpKeepInterval, &KEEPALIVE_SECONDS)?;
    setsockopt(socket, sockopt::TcpUserTimeout, &DEAD_PEER_MS)?;
    // Close without lingering. A socket that outlived a killed relay would keep the network
    // namespace, and so the interface's address, in use.
    socket.set_zero_linger()?;
    socket.set_nodelay(true)
}

async fn connect(Settings { route, source, .. }: &Settings) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    // This delays the choice of a local port until `connect`. Otherwise the connections to all HSMs
    // would share one range of local ports, which one customer could use up.
    setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
    socket.bind((*source, 0).into())?;
    timeout(CONNECT_TIMEOUT, socket.connect((route.host, CLIENT_PORT).into())).await?
}

async fn copy(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let copied = copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from), &mut to).await?;
    // An HSM that refuses a client sends nothing. Such a connection ends without the delay, so that
    // its slot is free at once.
    if copied > 0 {
        to.shutdown().await?;
        sleep(LINGER).await;
    }
    Ok(())
}

async fn forward(mut client: TcpStream, settings: &Settings) -> io::Result<()> {
    prepare(&client)?;
    let (SocketAddr::V4(peer), SocketAddr::V4(own)) = (client.peer_addr()?, client.local_addr()?)
    else {
        return Err(io::ErrorKind::Unsupported.into());
    };

    let mut hsm = connect(settings).await?;
    prepare(&hsm)?;
    hsm.write_all(&relay_header(peer, own, &settings.route.claim)).await?;

    let (from_client, to_client) = client.split();
    let (from_hsm, to_hsm) = hsm.split();
    tokio::select! {
        ended = copy(from_client, to_hsm) => ended,
        ended = copy(from_hsm, to_client) => ended,
    }
}

#[cfg(test)]
mod tests {
    use proxy_header::{ParseConfig, ProxiedAddress, ProxyHeader};

    #[test]
    fn another_implementation_reads_the_header() {
        let [client, own] = ["10.1.0.9:40000", "10.1.0.4:2223"].map(|it| it.parse().unwrap());
        let bytes = super::relay_header(client, own, "hsm-1");
        let (header, length) = ProxyHeader::parse(&bytes, ParseConfig::default()).unwrap();
        assert_eq!((header.authority(), length), (Some("hsm-1"), bytes.len()));
        assert_eq!(
            header.proxied_address(),
            Some(&ProxiedAddress::stream(client.into(), own.into()))
        );
    }
}
