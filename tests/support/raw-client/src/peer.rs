//! A low-level client for the peer port, for tests that hold an HSM's keys and send what a correct HSM would not.

use std::io::{self, Read as _, Write as _};

use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Stream, configuration, handshake};

/// The kinds of messages, as `crates/hsm/hsmd/src/peers/wire.rs` numbers them.
pub mod kind {
    /// The first message in each direction.
    pub const HELLO: u8 = 1;
    /// A request of a member.
    pub const REQUEST: u8 = 2;
    /// The answer to a request.
    pub const REPLY: u8 = 3;
    /// A request to join.
    pub const JOIN: u8 = 4;
}

/// A connection to an HSM.
pub struct Peer(Stream);

impl Peer {
    /// Connects with a TLS client certificate.
    ///
    /// # Errors
    /// Any TLS or I/O error.
    pub fn connect(
        address: &str,
        certificate: &CertificateDer<'static>,
        key: &PrivateKeyDer<'static>,
    ) -> io::Result<Self> {
        let config = configuration()?;
        let config = config.with_client_auth_cert(vec![certificate.clone()], key.clone_key());
        handshake(address, config.map_err(io::Error::other)?).map(Self)
    }

    /// Returns the negotiated key exchange group.
    #[must_use]
    pub fn key_exchange(&self) -> Option<rustls::NamedGroup> {
        self.0.conn.negotiated_key_exchange_group().map(|group| group.name())
    }

    /// Sends bytes without framing.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)?;
        self.0.flush()
    }

    /// Sends a message.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn send(&mut self, kind: u8, payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        let header = [&length.to_be_bytes()[..], &[kind], &7_u64.to_be_bytes()].concat();
        self.raw(&[&header, payload].concat())
    }

    /// Receives the next message of a kind; messages of other kinds are skipped.
    ///
    /// # Errors
    /// If the connection ends first.
    pub fn receive(&mut self, wanted: u8) -> io::Result<Vec<u8>> {
        loop {
            let mut header = [0; 13];
            self.0.read_exact(&mut header)?;
            let [l0, l1, l2, l3, kind, ..] = header;
            let length = u32::from_be_bytes([l0, l1, l2, l3]);
            let mut payload = vec![0; usize::try_from(length).map_err(io::Error::other)?];
            self.0.read_exact(&mut payload)?;
            if kind == wanted {
                return Ok(payload);
            }
        }
    }
}
