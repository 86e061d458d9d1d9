//! The Unix socket over which `status` gets a running front end's observation.
//!
//! The socket is abstract, so it works even if the disk is full. It is named after the listen
//! address, which is unique within a network namespace.

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{self, UnixListener, UnixStream};
use std::sync::Arc;
use std::time::Duration;

use casemate_health::observation::Observation;
use casemate_installation::config::Config;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;

use crate::monitor::Monitor;

const LOG_TARGET: &str = "casemate_cloud::health::socket";
const TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: u64 = 16 << 20;
/// The files that are held back for `status`. It matters most when the front end has run out of
/// them, and the API's listener then takes any that is closed.
const SPARE_FILES: usize = 8;

fn address(listen: SocketAddr) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("casemate-cloud/{listen}"))
}

/// Fails unless the peer is root, this process's user or the user `also`. An abstract socket has no
/// file permissions, so each side must check the other.
fn check_peer(stream: &UnixStream, also: Option<u32>) -> io::Result<()> {
    let peer = getsockopt(stream, PeerCredentials)?.uid();
    if peer == 0 || peer == nix::unistd::geteuid().as_raw() || Some(peer) == also {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its status socket belongs to user {peer}; run this as that user"
    )))
}

/// Opens as many of the missing spare files as the process's limit allows.
fn hold_spares(listener: &UnixListener, spares: &mut Vec<UnixListener>) {
    let missing = spares.len()..SPARE_FILES;
    spares.extend(missing.map_while(|_| listener.try_clone().ok()));
}

/// Starts a thread that answers `status`.
pub fn serve(listen: SocketAddr, monitor: Arc<Monitor>) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&address(listen)?)?;
    let answer = move |stream: UnixStream| {
        check_peer(&stream, None)?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(serde_json::to_writer(io::BufWriter::new(stream), &monitor.observe())?)
    };

    let thread = std::thread::Builder::new().name("status".into()).spawn(move || {
        let mut spares = Vec::new();
        hold_spares(&listener, &mut spares);

        for stream in listener.incoming() {
            match stream {
                Ok(_) => hold_spares(&listener, &mut spares),
                Err(_) if spares.pop().is_some() => continue,
                Err(_) => {}
            }

            if let Err(error) = stream.and_then(&answer) {
                tracing::debug!(target: LOG_TARGET, %error, "cannot answer a status request");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    });
    thread.map(drop)
}

/// Asks the front end on this machine for its observation. Returns `None` if no front end runs.
pub fn ask(config: &Config) -> io::Result<Option<Observation>> {
    let stream = match UnixStream::connect_addr(&address(config.listen)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
        stream => stream?,
    };
    check_peer(&stream, config.hsms.directory.metadata().ok().map(|it| it.uid()))?;

    stream.set_read_timeout(Some(TIMEOUT))?;
    let reply = io::read_to_string(stream.take(REPLY_BYTES_MAX))?;
    if reply.is_empty() {
        return Err(io::Error::other("it tells only root and its own user"));
    }
    Ok(Some(serde_json::from_str(&reply)?))
}
