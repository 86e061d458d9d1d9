//! Both ends of the control connection, on which a front end sends a relay its table.
//!
//! The connection uses TLS 1.3 with certificates from the installation's CA on both sides. Each
//! message is a frame of JSON.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use casemate_protocol::frame;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use crate::table::{Faults, Table};

/// The port on which a relay receives its table.
pub const CONTROL_PORT: u16 = 2226;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for each read and write. It allows for the few seconds between a front end's
/// repetitions of the table, and for the time that a relay needs to create interfaces.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS credentials of a relay or a front end, in PEM.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The installation CA.
    pub ca: String,
    /// This end's certificate. A relay's certificate is valid only for a TLS server, so the relay
    /// cannot use it to authenticate to any other port.
    pub certificate: String,
    /// The certificate's private key.
    pub key: String,
}

impl Drop for Identity {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

type Parsed = (Arc<RootCertStore>, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Identity {
    fn parse(&self) -> io::Result<Parsed> {
        let invalid = |key| {
            io::Error::other(format!(
                "`provider.{key}` is not valid PEM: write the file again with `casemate-cloud pool relay-config` on a front end"
            ))
        };
        let certificate = |key, text: &str| {
            CertificateDer::from_pem_slice(text.as_bytes()).ok().ok_or_else(|| invalid(key))
        };

        let mut roots = RootCertStore::empty();
        roots.add(certificate("ca", &self.ca)?).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes())
            .ok()
            .ok_or_else(|| invalid("key"))?;
        Ok((roots.into(), vec![certificate("certificate", &self.certificate)?], key))
    }

    pub(crate) fn server(&self) -> io::Result<ServerConfig> {
        let (roots, chain, key) = self.parse()?;
        let crypto = Arc::new(default_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&crypto));
        let clients = clients.build().map_err(io::Error::other)?;
        ServerConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&TLS13])
            .and_then(|tls| tls.with_client_cert_verifier(clients).with_single_cert(chain, key))
            .map_err(io::Error::other)
    }

    fn client(&self) -> io::Result<ClientConfig> {
        let (roots, chain, key) = self.parse()?;
        ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])
            .and_then(|tls| tls.with_root_certificates(roots).with_client_auth_cert(chain, key))
            .map_err(io::Error::other)
    }
}

fn prepare(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))
}

fn send(stream: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    frame::write_message(stream, 1, &serde_json::to_vec(message)?)
}

fn receive<T: DeserializeOwned>(stream: &mut impl Read) -> io::Result<T> {
    Ok(serde_json::from_slice(&frame::read_message(stream, MESSAGE_BYTES_MAX)?.1)?)
}

/// A front end's connection to a relay.
pub struct Controller(StreamOwned<ClientConnection, TcpStream>);

impl Controller {
    /// Connects to a relay. Fails with `InvalidData` unless the relay's certificate is for `name`,
    /// and is from the CA in `own`.
    pub fn connect(relay: Ipv4Addr, name: String, own: &Identity) -> io::Result<Self> {
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let mut session =
            ClientConnection::new(own.client()?.into(), name).map_err(io::Error::other)?;
        let mut socket =
            TcpStream::connect_timeout(&(relay, CONTROL_PORT).into(), CONNECT_TIMEOUT)?;
        prepare(&socket)?;
        session.complete_io(&mut socket)?;
        Ok(Self(StreamOwned::new(session, socket)))
    }

    /// Sends a table, and returns the relay's faults once the relay has stored and applied the
    /// table.
    pub fn send(&mut self, table: &Table) -> io::Result<Faults> {
        send(&mut self.0, table)?;
        receive::<Result<Faults, String>>(&mut self.0)?.map_err(io::Error::other)
    }
}

/// Answers a front end until it disconnects.
pub(crate) fn serve(
    socket: TcpStream,
    tls: Arc<ServerConfig>,
    apply: impl Fn(Table) -> Result<Faults, String>,
) -> io::Result<()> {
    prepare(&socket)?;
    let mut stream =
        StreamOwned::new(ServerConnection::new(tls).map_err(io::Error::other)?, socket);
    loop {
        let answer = apply(receive(&mut stream)?);
        send(&mut stream, &answer)?;
    }
}
