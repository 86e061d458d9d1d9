//! A low-level client for the application port: TLS, frames and hellos on one blocking connection, without retries.
//!
//! It does what the client library must not: tests send invalid bytes, and the benchmark opens thousands of connections from
//! one process. It accepts any certificate, because its caller started the daemon. It still verifies the handshake signature,
//! so that benchmarks include that cost.
#![forbid(unsafe_code)]

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use casemate_crypto::{Hash, hmac};
use casemate_protocol::frame::{self, HEADER_BYTES, Header};
use casemate_protocol::messages::{
    Answer, Ask, ClientHello, LogIn, PROTOCOL_MAX, PROTOCOL_MIN, Reply, Request, ServerHello,
    UseTicket,
};
use casemate_protocol::statements;
use prost::Message as _;
use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, StreamOwned};
use rustls_pki_types::ServerName;

pub mod peer;
mod verifier;

/// The read and write timeout.
pub const TIMEOUT: Duration = Duration::from_secs(20);

type Stream = StreamOwned<ClientConnection, TcpStream>;

/// A TLS connection to the application port.
pub struct RawClient {
    stream: Stream,
    /// The server's hello, once [`Self::open`] has received it.
    pub hello: ServerHello,
    hellos_exchanged: bool,
    sequence: u64,
}

/// Connects without TLS.
///
/// # Errors
/// Any I/O error.
pub fn tcp(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// A TLS configuration that accepts any server; the caller adds client authentication or declines it.
fn configuration() -> io::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let configuration = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier::AcceptAnyCertificate(provider)));
    Ok(configuration)
}

/// Connects and completes the TLS handshake.
fn handshake(address: &str, config: ClientConfig) -> io::Result<Stream> {
    let name = ServerName::try_from("casemate").map_err(io::Error::other)?;
    let mut session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut socket = tcp(address)?;
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(session, socket))
}

/// Encodes a request.
#[must_use]
pub fn message(ask: Ask) -> Vec<u8> {
    Request { ask: Some(ask), ..Request::default() }.encode_to_vec()
}

fn decode<M: prost::Message + Default>(bytes: &[u8]) -> io::Result<M> {
    M::decode(bytes).map_err(io::Error::other)
}

impl RawClient {
    /// Completes the TLS handshake without sending a hello.
    ///
    /// # Errors
    /// Any TLS or I/O error.
    pub fn tls(address: &str) -> io::Result<Self> {
        Self::tls_with_key_log(address, Arc::new(rustls::NoKeyLog))
    }

    /// Like [`Self::tls`], and reports the connection's secrets.
    ///
    /// # Errors
    /// Any TLS or I/O error.
    pub fn tls_with_key_log(address: &str, key_log: Arc<dyn rustls::KeyLog>) -> io::Result<Self> {
        let mut config = configuration()?.with_no_client_auth();
        config.key_log = key_log;
        config.resumption = rustls::client::Resumption::disabled();
        let stream = handshake(address, config)?;
        Ok(Self { stream, hello: ServerHello::default(), hellos_exchanged: false, sequence: 1 })
    }

    /// Returns the negotiated key exchange group.
    #[must_use]
    pub fn key_exchange(&self) -> Option<rustls::NamedGroup> {
        self.stream.conn.negotiated_key_exchange_group().map(|group| group.name())
    }

    /// Connects and exchanges hellos, without naming a cluster.
    ///
    /// # Errors
    /// As [`Self::tls`] and [`Self::exchange_hellos`]; a rejection by the server is in `hello.error` instead.
    pub fn open(address: &str) -> io::Result<Self> {
        let mut client = Self::tls(address)?;
        client.hello = client.exchange_hellos(&ClientHello {
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            ..ClientHello::default()
        })?;
        Ok(client)
    }

    /// Sends a client hello and returns the server's.
    ///
    /// # Errors
    /// As [`Self::receive`]; `InvalidData` if the reply is not a hello.
    pub fn exchange_hellos(&mut self, hello: &ClientHello) -> io::Result<ServerHello> {
        self.send(0, &hello.encode_to_vec())?;
        let (sequence, bytes) = self.receive()?;
        if sequence != 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.hellos_exchanged = true;
        decode(&bytes)
    }

    /// Whether hellos were exchanged.
    #[must_use]
    pub const fn hellos_exchanged(&self) -> bool {
        self.hellos_exchanged
    }

    /// Sends bytes without framing.
    ///
    /// # Errors
    /// Any TLS or I/O error.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Sends a correctly framed message.
    ///
    /// # Errors
    /// As [`Self::raw`].
    pub fn send(&mut self, sequence: u64, message: &[u8]) -> io::Result<()> {
        let mut frames = Vec::new();
        frame::write(&mut frames, sequence, message).map_err(io::Error::other)?;
        self.raw(&frames)
    }

    /// Sends one frame.
    ///
    /// # Errors
    /// As [`Self::raw`].
    pub fn frame(&mut self, sequence: u64, more: bool, payload: &[u8]) -> io::Result<()> {
        let header = Header { length: payload.len(), more, sequence };
        let header = header.encode().map_err(io::Error::other)?;
        self.raw(&[&header, payload].concat())
    }

    /// Reads without flushing pending writes, which would deadlock if the server is waiting for its replies to be read.
    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let mut at = 0;
        while at < buffer.len() {
            match self.stream.conn.reader().read(&mut buffer[at..]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => at += length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.stream.conn.read_tls(&mut self.stream.sock)? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    self.stream.conn.process_new_packets().map_err(io::Error::other)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Receives a message and its sequence number.
    ///
    /// # Errors
    /// Any TLS or I/O error; `UnexpectedEof` if the server closed the connection.
    pub fn receive(&mut self) -> io::Result<(u64, Vec<u8>)> {
        let mut message = Vec::new();
        loop {
            let mut header = [0; HEADER_BYTES];
            self.read_exact(&mut header)?;
            let header = Header::decode(&header).map_err(io::Error::other)?;
            let start = message.len();
            message.resize(start + header.length, 0);
            self.read_exact(&mut message[start..])?;
            if !header.more {
                return Ok((header.sequence, message));
            }
        }
    }

    /// Receives an answer and the sequence number of its request.
    ///
    /// # Errors
    /// As [`Self::receive`]; `InvalidData` if there is no answer in it.
    pub fn reply(&mut self) -> io::Result<(u64, Answer)> {
        let (sequence, bytes) = self.receive()?;
        let answer = decode::<Reply>(&bytes)?.answer;
        Ok((sequence, answer.ok_or(io::ErrorKind::InvalidData)?))
    }

    /// Sends a request with the next sequence number and waits for its answer.
    ///
    /// # Errors
    /// As [`Self::ask_as`].
    pub fn ask(&mut self, ask: Ask) -> io::Result<Answer> {
        self.sequence += 1;
        self.ask_as(self.sequence, ask)
    }

    /// Sends a request with the given sequence number and waits for its answer.
    ///
    /// # Errors
    /// As [`Self::send`] and [`Self::reply`]; `InvalidData` if another request was answered.
    pub fn ask_as(&mut self, sequence: u64, ask: Ask) -> io::Result<Answer> {
        self.send(sequence, &message(ask))?;
        let (answered, answer) = self.reply()?;
        if answered == sequence { Ok(answer) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    /// Logs in by password, with the role's number or 0.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn log_in(&mut self, user: &str, password: &str, role: u32) -> io::Result<Answer> {
        let (user, password) = (user.to_owned(), password.to_owned());
        self.ask(Ask::LogIn(LogIn { user, password, role, client: vec![7; 16] }))
    }

    /// Logs in by ticket, with a proof bound to `exporter`.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn use_ticket(
        &mut self,
        ticket: &[u8],
        secret: &[u8],
        exporter: &[u8; 32],
    ) -> io::Result<Answer> {
        let nonce = [5; 32];
        let proof =
            hmac::sign(Hash::Sha256, secret, &[&statements::ticket_proof(exporter, &nonce)]);
        let (ticket, nonce, proof) = (ticket.to_vec(), nonce.to_vec(), proof.as_ref().to_vec());
        self.ask(Ask::UseTicket(UseTicket { ticket, nonce, proof }))
    }

    /// Returns the TLS exporter value, which binds a proof to this connection.
    ///
    /// # Errors
    /// If the handshake is incomplete.
    pub fn exporter(&self) -> io::Result<[u8; 32]> {
        let label = statements::CHANNEL_BINDING_LABEL;
        let exported = self.stream.conn.export_keying_material([0; 32], label, None);
        exported.map_err(io::Error::other)
    }

    /// Returns the underlying socket.
    #[must_use]
    pub const fn socket(&self) -> &TcpStream {
        &self.stream.sock
    }
}
