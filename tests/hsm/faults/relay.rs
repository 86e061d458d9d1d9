//! A TCP relay between a client and the HSM that can drop replies or refuse connections.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use casemate_tests::Cluster;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Pass,
    /// Forwards requests but not replies.
    DropReplies,
    /// Closes new connections immediately.
    Refuse,
}

/// Clones control the same relay.
#[derive(Clone)]
pub(crate) struct Relay {
    address: SocketAddr,
    mode: Arc<AtomicU8>,
    dropped_bytes: Arc<AtomicUsize>,
}

impl Relay {
    /// Starts a relay to the cluster's HSM. It runs until the test process exits.
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let relay = Self { address, mode: Arc::default(), dropped_bytes: Arc::default() };
        let (accepting, to) = (relay.clone(), cluster.address());
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                if !accepting.is(Mode::Refuse)
                    && let Ok(hsm) = TcpStream::connect(&to)
                {
                    accepting.forward(client, hsm);
                }
            }
        });
        relay
    }

    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.mode.store(mode as u8, Ordering::SeqCst);
    }

    fn is(&self, mode: Mode) -> bool {
        self.mode.load(Ordering::SeqCst) == mode as u8
    }

    /// Returns how many bytes of replies were dropped.
    pub(crate) fn dropped_bytes(&self) -> usize {
        self.dropped_bytes.load(Ordering::SeqCst)
    }

    fn forward(&self, client: TcpStream, hsm: TcpStream) {
        client.set_nodelay(true).unwrap();
        hsm.set_nodelay(true).unwrap();
        let (from, into) = (hsm.try_clone().unwrap(), client.try_clone().unwrap());
        std::thread::spawn(move || pump(client, hsm, |_| true));
        let relay = self.clone();
        std::thread::spawn(move || {
            pump(from, into, |length| {
                let drops = relay.is(Mode::DropReplies);
                relay.dropped_bytes.fetch_add(if drops { length } else { 0 }, Ordering::SeqCst);
                !drops
            });
        });
    }
}

/// Copies bytes until either side closes, dropping each chunk that `passes` rejects.
fn pump(mut from: TcpStream, mut into: TcpStream, passes: impl Fn(usize) -> bool) {
    let mut buffer = [0; 16_384];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if passes(length) && into.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    // The other side may be closed already.
    drop(into.shutdown(Shutdown::Both));
}
