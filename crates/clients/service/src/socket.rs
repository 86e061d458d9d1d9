//! Listening, accepting and closing.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::{Exit, Result};

const LINGER: Duration = Duration::from_secs(1);

/// Listens on an address.
pub fn bind(runtime: &Runtime, address: SocketAddr) -> Result<TcpListener> {
    runtime.block_on(TcpListener::bind(address)).map_err(|error| {
        let exit = if error.kind() == ErrorKind::AddrInUse { Exit::InUse } else { Exit::Failed };
        exit.because(format!("cannot listen on {address}: {error}"))
    })
}

/// The next connection, or `None` when `stop` changes.
pub async fn accept(
    socket: &TcpListener,
    stop: &mut watch::Receiver<()>,
) -> Option<(TcpStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            _ = stop.changed() => return None,
        };
        match accepted {
            Ok(accepted) => return Some(accepted),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

/// Closes after discarding unread input, which would reset the connection and lose its refusal.
pub async fn close(mut stream: TcpStream) -> Result<()> {
    stream.shutdown().await?;
    timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await??;
    Ok(())
}
