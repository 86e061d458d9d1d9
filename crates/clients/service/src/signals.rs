//! What a service manager sends to the server, and what it is told.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use nix::sys::signal::{SigSet, Signal};
use tokio::sync::watch;

fn handled() -> SigSet {
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP])
}

/// Threads inherit the mask, so this must be called before there are any.
pub fn block() -> nix::Result<()> {
    handled().thread_block()
}

/// Calls `reload` for each SIGHUP. The receiver changes when the server must stop.
pub fn follow(reload: impl Fn() + Send + 'static) -> io::Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        while let Ok(signal) = handled().wait() {
            if signal == Signal::SIGHUP {
                reload();
            } else {
                tracing::info!(signal = signal.as_str(), "stopping");
                sender.send_replace(true);
            }
        }
    })?;
    Ok(receiver)
}

/// Sends a message of systemd's notification protocol, if there is a service manager.
pub fn notify(state: &str) {
    let Ok(path) = std::env::var("NOTIFY_SOCKET") else { return };
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    let send = |address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address);
    if let Err(error) = address.and_then(send) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}
