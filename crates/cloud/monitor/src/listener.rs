//! Probes this front end's own listener by connecting to it as a client would.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_health::evidence;
use casemate_installation::error::Result;
use ipnet::IpNet;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::handshake;
use crate::handshake::in_time;
use crate::monitor::Monitor;

const PAUSE: Duration = Duration::from_secs(15);

/// A listener of this front end.
pub struct Target {
    /// The address to which the listener is bound.
    pub address: SocketAddr,
    /// Whether the listener expects a TLS handshake.
    pub has_tls: bool,
    /// The sources that must send a PROXY protocol header.
    pub balancers: Vec<IpNet>,
}

impl Target {
    async fn connect(&self) -> Result<()> {
        let ip = match self.address.ip() {
            ip if !ip.is_unspecified() => ip,
            ip if ip.is_ipv4() => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv6Addr::LOCALHOST.into(),
        };

        let mut stream = TcpStream::connect((ip, self.address.port())).await?;
        let source = stream.local_addr()?.ip().to_canonical();
        if self.balancers.iter().any(|block| block.contains(&source)) {
            stream.write_all(b"PROXY UNKNOWN\r\n").await?;
        }

        if self.has_tls {
            handshake::certificates(stream, &ip.to_string()).await.map(drop)
        } else {
            Ok(())
        }
    }

    /// Probes the listener until the runtime ends.
    pub async fn keep_probing(self, monitor: Arc<Monitor>) {
        loop {
            let began = Instant::now();
            let mut result = in_time(Box::pin(self.connect())).await;
            // One failure is retried before it is reported.
            if result.is_err() {
                result = in_time(Box::pin(self.connect())).await;
            }

            let failure = result.as_ref().err().map(ToString::to_string);
            monitor.update(|seen| seen.listener_failure = failure);
            monitor.note(&evidence::LISTENER, began, &result);
            tokio::time::sleep(PAUSE).await;
        }
    }
}
