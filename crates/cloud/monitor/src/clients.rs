//! Probes `clients_address`, the load balancer or floating address that clients use. Each probe
//! requests `/healthz` over a new connection, as a new client would.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_health::observation::Phase;
use casemate_installation::config::host_of;
use casemate_installation::error::Result;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::handshake;
use crate::monitor::{Monitor, lock};

const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
/// A failure is reported only after it has lasted this long. An ordinary move of the address to
/// another front end takes less time.
const GRACE: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 8192;

async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin, address: &str) -> Result<()> {
    let request = format!("GET /healthz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;

    let mut line = String::new();
    BufReader::new((&mut stream).take(ANSWER_BYTES_MAX)).read_line(&mut line).await?;
    drop(stream.shutdown().await);

    match line.strip_prefix("HTTP/1.").and_then(|it| it.split(' ').nth(1)?.trim().parse().ok()) {
        Some(200_u16) => Ok(()),
        Some(status) => Err(format!("/healthz answers with status {status}").into()),
        None => Err("there was no HTTP answer".into()),
    }
}

async fn probe(address: &str, has_tls: bool) -> Result<()> {
    let stream = TcpStream::connect(address).await?;
    if has_tls {
        let stream = handshake::connect(stream, host_of(address).unwrap_or_default()).await?;
        ask(stream, address).await
    } else {
        ask(stream, address).await
    }
}

/// Probes `address` until the runtime ends.
pub async fn keep_probing(address: String, has_tls: bool, monitor: Arc<Monitor>) {
    // Until this front end serves, it is normal that no front end answers at the address.
    while lock(&monitor.polled).phase != Phase::Serving {
        sleep(PAUSE_AFTER_FAILURE).await;
    }

    let mut failing_since = None;
    loop {
        let began = Instant::now();
        let failure = match timeout(TIMEOUT, Box::pin(probe(&address, has_tls))).await {
            Ok(result) => result.err().map(|error| format!("{address}: {error}")),
            Err(_) => Some(format!("{address}: there was no answer within {TIMEOUT:?}")),
        };

        failing_since = failing_since.or(Some(began)).filter(|_| failure.is_some());
        let lasts = failing_since.is_some_and(|since| since.elapsed() > GRACE);
        monitor.update(|seen| seen.clients_address_failure = failure.filter(|_| lasts));
        sleep(if failing_since.is_some() { PAUSE_AFTER_FAILURE } else { PAUSE }).await;
    }
}
