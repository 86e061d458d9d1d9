//! A TCP relay that captures all traffic in both directions.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// Runs until the test process exits.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    captured: Arc<Mutex<Vec<u8>>>,
}

fn pump(mut from: TcpStream, mut to: TcpStream, captured: &Mutex<Vec<u8>>) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return to.shutdown(std::net::Shutdown::Write);
        }
        captured.lock().unwrap().extend_from_slice(&buffer[..length]);
        to.write_all(&buffer[..length])?;
    }
}

impl Relay {
    pub(crate) fn start(to: String) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let captured = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&captured);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(&to) else { continue };
                let clones = (client.try_clone(), server.try_clone());
                let (Ok(from_client), Ok(to_server)) = clones else { continue };
                let (up, down) = (Arc::clone(&shared), Arc::clone(&shared));
                // An error ends only one direction; the other sees it on its own socket.
                thread::spawn(move || pump(from_client, to_server, &up).is_ok());
                thread::spawn(move || pump(server, client, &down).is_ok());
            }
        });
        Ok(Self { address, captured })
    }

    pub(crate) fn captured(&self) -> Vec<u8> {
        self.captured.lock().unwrap().clone()
    }
}
