//! Opens a connection to an HSM: TCP, the TLS handshake, and the exchange of hellos.
//!
//! No step blocks, so a call that uses another HSM can advance the connection, and a call that needs it waits between
//! steps.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_protocol::frame::{self, Frame};
use casemate_protocol::messages::{ClientHello, PROTOCOL_MAX, PROTOCOL_MIN, ServerHello};
use casemate_protocol::statements;
use prost::Message as _;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, ClientConfig, ClientConnection, SignatureScheme};
use rustls_pki_types::ServerName;

use crate::config::{Config, Trust};
use crate::error::AttemptError;
use crate::link::{Established, Link};
use crate::platform::{READABLE, WRITABLE};
use crate::received::decrypt;
use crate::socket::{Socket, SocketFactory};
use crate::trust::Verifier;

/// The connection timeout, divided among the addresses of a name.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest timeout for one address: three intercontinental round trips.
const ADDRESS_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The size of one socket read.
const RECEIVED_BYTES: usize = 16 << 10;
/// The largest TLS record that is sent. Buffers of exactly 16 KiB end up a multiple of 4 KiB apart, and glibc 2.36
/// copies between those 15 times more slowly on AMD processors.
const RECORD_BYTES: usize = 16_000;

/// A connection being opened.
pub(crate) struct Dialing {
    address: String,
    untried: std::vec::IntoIter<SocketAddr>,
    timeout_per_address: Duration,
    /// The failure of the first address, which is the most promising and so the one to report.
    first_error: Option<io::Error>,
    socket: Socket,
    sockets: Option<SocketFactory>,
    /// Whether the TCP connection is established.
    connected: bool,
    tls: ClientConnection,
    verifier: Arc<Verifier>,
    hello_sent: bool,
    input: Vec<u8>,
    started: Instant,
}

/// The result of a step.
pub(crate) enum Dialed {
    /// The hellos have been exchanged.
    Link(Arc<Link>),
    /// The HSM has yet to respond.
    NotYet(Box<Dialing>),
}

/// Starts connecting to the first address that does not fail at once.
fn connect(
    untried: &mut std::vec::IntoIter<SocketAddr>,
    sockets: Option<&SocketFactory>,
) -> io::Result<Socket> {
    let mut first_error = None;
    for address in untried {
        match Socket::connect(address, sockets) {
            Ok(socket) => return Ok(socket),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
}

/// Answers a server's request for a certificate, and tells the verifier of that request.
#[derive(Debug)]
struct ClientCertificate {
    key: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _roots: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.verifier.note_certificate_request();
        self.key.clone()
    }

    fn has_certs(&self) -> bool {
        self.key.is_some()
    }
}

/// Starts a TLS 1.3 session. The verifier keeps the reason for a rejected certificate.
pub(crate) fn session(config: &Config) -> io::Result<(ClientConnection, Arc<Verifier>)> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(Verifier::new(config.trust.clone(), Arc::clone(&provider)));
    let tls = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&verifier) as Arc<_>);
    let key = match &config.identity {
        // `with_client_auth_cert` would reject the version 1 certificates of `openssl x509 -req`.
        Some(identity) => {
            let key = provider.key_provider.load_private_key(identity.key.clone_key());
            let key = key.map_err(io::Error::other)?;
            Some(Arc::new(CertifiedKey::new(identity.chain.clone(), key)))
        }
        None => None,
    };
    let certificate = ClientCertificate { key, verifier: Arc::clone(&verifier) };
    let mut tls = tls.with_client_cert_resolver(Arc::new(certificate));
    tls.resumption = rustls::client::Resumption::disabled();
    tls.enable_sni = false;
    tls.max_fragment_size = Some(RECORD_BYTES);
    let name = ServerName::try_from("casemate").map_err(io::Error::other)?;
    let session = ClientConnection::new(Arc::new(tls), name).map_err(io::Error::other)?;
    Ok((session, verifier))
}

fn hello(config: &Config) -> io::Result<Vec<u8>> {
    let cluster = config.trust.as_ref().and_then(Trust::cluster_id);
    let hello = ClientHello {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        cluster: cluster.map_or_else(Vec::new, |id| id.as_bytes().to_vec()),
        software: concat!("casemate-client ", env!("CARGO_PKG_VERSION")).to_owned(),
    };
    let mut frames = Vec::new();
    frame::write(&mut frames, 0, &hello.encode_to_vec()).map_err(io::Error::other)?;
    Ok(frames)
}

impl Dialing {
    /// Starts connecting. `to` are the resolved addresses.
    pub(crate) fn begin(
        config: &Config,
        address: &str,
        to: Vec<SocketAddr>,
        sockets: Option<SocketFactory>,
    ) -> Result<Box<Self>, AttemptError> {
        let count = u32::try_from(to.len()).unwrap_or(u32::MAX).max(1);
        let timeout_per_address = (TIMEOUT / count).max(ADDRESS_TIMEOUT_MIN);
        Self::begin_next(
            config,
            address.to_owned(),
            to.into_iter(),
            timeout_per_address,
            None,
            sockets,
        )
    }

    fn begin_next(
        config: &Config,
        address: String,
        mut untried: std::vec::IntoIter<SocketAddr>,
        timeout_per_address: Duration,
        first_error: Option<io::Error>,
        sockets: Option<SocketFactory>,
    ) -> Result<Box<Self>, AttemptError> {
        let begun = connect(&mut untried, sockets.as_ref())
            .and_then(|socket| Ok((socket, session(config)?)));
        let (socket, (tls, verifier)) = match begun {
            Ok(begun) => begun,
            Err(error) => return Err(unreachable(&address, &first_error.unwrap_or(error))),
        };
        Ok(Box::new(Self {
            address,
            untried,
            timeout_per_address,
            first_error,
            socket,
            sockets,
            connected: false,
            tls,
            verifier,
            hello_sent: false,
            input: Vec::new(),
            started: Instant::now(),
        }))
    }

    /// Advances as far as possible without blocking.
    pub(crate) fn step(mut self: Box<Self>, config: &Config) -> Result<Dialed, AttemptError> {
        let cause = match self.advance(config) {
            Ok(Some((hello, input))) => return self.establish(config, hello, input),
            Ok(None) if self.started.elapsed() <= self.timeout_per_address => {
                return Ok(Dialed::NotYet(self));
            }
            Ok(None) => io::ErrorKind::TimedOut.into(),
            Err(error) => error,
        };
        let Self { address, untried, timeout_per_address, first_error, verifier, sockets, .. } =
            *self;
        if let Some(cause) = verifier.refused() {
            return Err(AttemptError::Untrusted { address, cause });
        }
        let first_error = first_error.unwrap_or(cause);
        if untried.len() == 0 {
            return Err(unreachable(&address, &first_error));
        }
        Self::begin_next(config, address, untried, timeout_per_address, Some(first_error), sockets)
            .map(Dialed::NotYet)
    }

    fn establish(
        self: Box<Self>,
        config: &Config,
        hello: ServerHello,
        input: Vec<u8>,
    ) -> Result<Dialed, AttemptError> {
        if let Some(error) = hello.error {
            return Err(AttemptError::Refused(error.into()));
        }
        let Self { address, socket, tls, .. } = *self;
        let exporter = tls.export_keying_material([0; 32], statements::CHANNEL_BINDING_LABEL, None);
        let exporter = exporter.map_err(|error| unreachable(&address, &io::Error::other(error)))?;
        let established = Established { address, socket, tls, hello, exporter, input };
        Ok(Dialed::Link(Arc::new(Link::new(config, established))))
    }

    /// Blocks until the next step can make progress, or for `time`.
    pub(crate) fn wait(&self, time: Duration) {
        let wanted = if self.connected { READABLE } else { WRITABLE };
        // The next step reports any socket error.
        drop(self.socket.ready(wanted, time));
    }

    fn advance(&mut self, config: &Config) -> io::Result<Option<(ServerHello, Vec<u8>)>> {
        if !self.connected {
            if !self.socket.ready(WRITABLE, Duration::ZERO)? {
                return Ok(None);
            }
            self.socket.take_error()?.map_or(Ok(()), Err)?;
            self.connected = true;
        }
        let mut buffer = vec![0; RECEIVED_BYTES];
        loop {
            self.write()?;
            let length = match (&self.socket).read(&mut buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let mut received = buffer.get(..length).unwrap_or_default();
            let mut end = Ok(());
            while !received.is_empty() && end.is_ok() {
                end = decrypt(&mut self.tls, &mut received, &mut self.input);
            }
            // A hello that precedes the close carries the HSM's reason.
            if let Some(Frame { payload, taken, .. }) =
                frame::read(&self.input).map_err(io::Error::other)?
            {
                let hello = ServerHello::decode(payload).map_err(io::Error::other)?;
                return Ok(Some((hello, self.input.split_off(taken))));
            }
            if end.is_err() {
                // Send the TLS alert.
                let sent = self.write();
                tracing::debug!(sent = sent.is_ok(), address = self.address, "TLS refused");
                return end.map(|()| None);
            }
            if !self.hello_sent && !self.tls.is_handshaking() {
                self.tls.writer().write_all(&hello(config)?)?;
                self.hello_sent = true;
            }
        }
    }

    fn write(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut &self.socket) {
                Ok(_) => {}
                // A handshake fills the socket only briefly; the next step writes the rest.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn unreachable(address: &str, cause: &io::Error) -> AttemptError {
    let address = address.to_owned();
    match cause.kind() {
        io::ErrorKind::ConnectionRefused => AttemptError::Refuses { address },
        // The same error as when the caller's own deadline passes first.
        io::ErrorKind::TimedOut => AttemptError::Late { address },
        _ => AttemptError::Unreachable { address, cause: explain(cause) },
    }
}

/// Describes an error, explaining the TLS alerts by which an HSM rejects a client certificate.
fn explain(cause: &io::Error) -> String {
    let tls = cause.get_ref().and_then(|inner| inner.downcast_ref());
    let Some(rustls::Error::AlertReceived(alert)) = tls else { return cause.to_string() };
    let reasons = [
        (AlertDescription::UnknownCA, "no CA that the HSM trusts has issued it"),
        (AlertDescription::CertificateExpired, "it has expired or is not valid yet"),
        (AlertDescription::UnsupportedCertificate, "it is not for client authentication"),
        (AlertDescription::DecryptError, "its signature is invalid or uses another CA's key"),
        (AlertDescription::BadCertificate, "it is malformed"),
        (AlertDescription::CertificateUnknown, "it is not a valid end-entity certificate"),
    ];
    reasons.iter().find(|(known, _)| known == alert).map_or_else(
        || cause.to_string(),
        |(_, reason)| format!("it rejects the file in `client.certificate`: {reason} (in a .cfg, that is `client_cert_hsm_tls_path`)"),
    )
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// A later address often belongs to a family for which the machine has no route.
    #[test]
    fn the_first_address_supplies_the_error() {
        let to = ["127.0.0.1:9", "255.255.255.255:9"].map(|address| address.parse().unwrap());
        let config = Config::uninitialized("");
        let mut dialing = Dialing::begin(&config, "a name", to.to_vec(), None).unwrap();
        let cause = loop {
            match dialing.step(&config) {
                Ok(Dialed::NotYet(unfinished)) => dialing = unfinished,
                Ok(Dialed::Link(_)) => panic!(),
                Err(cause) => break cause.to_string(),
            }
        };
        assert_eq!(cause, "a name refuses the connection");
    }

    #[test]
    fn a_handshake_that_times_out_is_reported_like_any_other_silence() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = Config::uninitialized("");
        let to = vec![silent.local_addr().unwrap()];
        let mut dialing = Dialing::begin(&config, "a name", to, None).unwrap();
        dialing.timeout_per_address = Duration::ZERO;
        let cause = dialing.step(&config).err().unwrap();
        assert_eq!(cause.to_string(), "a name does not answer");
    }

    #[test]
    fn a_name_with_a_silent_address_leads_to_the_next() {
        let [silent, next] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        next.set_nonblocking(true).unwrap();
        let to = [&silent, &next].map(|listener| listener.local_addr().unwrap());
        let config = Config::uninitialized("");
        let mut dialing = Dialing::begin(&config, "a name", to.to_vec(), None).unwrap();
        while next.accept().is_err() {
            dialing.wait(Duration::from_millis(10));
            let Dialed::NotYet(unfinished) = dialing.step(&config).unwrap() else { panic!() };
            dialing = unfinished;
        }
    }
}
