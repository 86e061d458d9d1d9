//! One mutually authenticated TLS connection, with one request at a time.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use casemate_crypto::Secret;
use casemate_protocol::frame;
use casemate_protocol::messages::provider::{
    Change, MESSAGE_BYTES_MAX, Operation, PoolRequest, Request, Write,
};
use casemate_protocol::messages::{Answer, Reply, admission, host};
use prost::Message as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{ProviderError, Result};

/// For connecting and for health checks.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// For writes and backup records.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

type Stream = StreamOwned<ClientConnection, TcpStream>;

/// A connection to the provider port of one daemon. It opens on first use and after a failure.
pub struct Connection {
    address: SocketAddr,
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
    claim: String,
    stream: Option<Stream>,
}

fn unusable(error: impl std::fmt::Display) -> ProviderError {
    ProviderError::Credentials(error.to_string())
}

impl Connection {
    /// Prepares a connection to the daemon whose certificate `ca` issued for the DNS name `name`.
    /// `certificate` and `key` identify the provider. All three are PEM.
    ///
    /// # Errors
    /// [`ProviderError::Credentials`].
    pub fn new(
        address: SocketAddr,
        name: &str,
        ca: &str,
        certificate: &str,
        key: &str,
    ) -> Result<Self> {
        let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).map_err(unusable);
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(unusable)?;
        let mut roots = RootCertStore::empty();
        roots.add(parse(ca)?).map_err(unusable)?;
        let crypto = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![parse(certificate)?], key)
            .map_err(unusable)?;
        let name = ServerName::try_from(name.to_owned()).map_err(unusable)?;
        Ok(Self { address, name, tls: Arc::new(tls), claim: String::new(), stream: None })
    }

    /// Addresses the daemon of one claim on a pool host. The host refuses every request once it has
    /// another claim.
    #[must_use]
    pub fn for_claim(self, name: &str) -> Self {
        Self { claim: name.to_owned(), ..self }
    }

    pub(super) fn write(&mut self, change: Change) -> Result<Answer> {
        self.write_vouched(change, &[])
    }

    /// Like [`Self::write`], with the pool key's signature that a daemon with such a key demands.
    pub(super) fn write_vouched(&mut self, change: Change, signature: &[u8]) -> Result<Answer> {
        let write = Operation::Write(Box::new(Write { change: Some(change) }));
        let pool = PoolRequest { signature: signature.to_vec(), ..PoolRequest::default() };
        self.ask(Some(write), None, &pool, false)
    }

    pub(super) fn call(&mut self, operation: Operation) -> Result<Answer> {
        let quick = matches!(operation, Operation::Health(_));
        self.ask(Some(operation), None, &admission::Request::default(), quick)
    }

    pub(super) fn call_host(&mut self, operation: host::Operation) -> Result<Answer> {
        let quick = matches!(operation, host::Operation::Describe(_));
        self.ask(None, Some(operation), &admission::Request::default(), quick)
    }

    pub(super) fn ask(
        &mut self,
        operation: Option<Operation>,
        of_host: Option<host::Operation>,
        further: &impl prost::Message,
        quick: bool,
    ) -> Result<Answer> {
        let mut frame = Request { operation }.encode_to_vec();
        frame.extend(further.encode_to_vec());
        frame.extend(
            host::Request { claim: self.claim.clone(), operation: of_host }.encode_to_vec(),
        );
        let reply = self
            .exchange(Secret::from_vec(frame).expose(), quick)
            .map_err(|cause| ProviderError::Unreachable { address: self.address, cause })?;
        match Reply::decode(reply.as_slice()).ok().and_then(|reply| reply.answer) {
            Some(Answer::Error(error)) => Err(ProviderError::Refused(error.into())),
            Some(answer) => Ok(answer),
            None => Err(ProviderError::UnexpectedReply),
        }
    }

    fn exchange(&mut self, request: &[u8], quick: bool) -> io::Result<Vec<u8>> {
        let mut stream = self.stream.take().map_or_else(|| self.open(), Ok)?;
        let timeout = Some(if quick { SHORT_TIMEOUT } else { LONG_TIMEOUT });
        stream.sock.set_read_timeout(timeout)?;
        stream.sock.set_write_timeout(timeout)?;
        frame::write_message(&mut stream, 1, request)?;
        let (_, reply) = frame::read_message(&mut stream, MESSAGE_BYTES_MAX)?;
        self.stream = Some(stream);
        Ok(reply)
    }

    fn open(&self) -> io::Result<Stream> {
        let socket = TcpStream::connect_timeout(&self.address, SHORT_TIMEOUT)?;
        socket.set_nodelay(true)?;
        let session = ClientConnection::new(Arc::clone(&self.tls), self.name.clone());
        Ok(StreamOwned::new(session.map_err(io::Error::other)?, socket))
    }
}
