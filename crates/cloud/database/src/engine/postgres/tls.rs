//! TLS to PostgreSQL, in libpq's modes.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{EngineError, Error, Result};

/// The length of the message, and the code 1234.5679.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// What libpq accepts and rustls does not, by the name of rustls's error.
const CERTIFICATE_REQUIREMENTS: [(&str, &str); 4] = [
    (
        "UnsupportedCertVersion",
        "each certificate must be X.509 version 3, in every sslmode: issue it again with a \
         subjectAltName extension",
    ),
    (
        "CaUsedAsEndEntity",
        "the server's certificate must not be that of a CA, even if it is self-signed: issue it \
         again with basicConstraints=CA:FALSE and a subjectAltName extension",
    ),
    (
        "NotValidForName",
        "the server's certificate must have the URL's host in its subjectAltName extension, \
         because the CN does not count",
    ),
    ("UnknownIssuer", "sslrootcert must name the CA that has issued the server's certificate"),
];

/// Each mode checks more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum SslMode {
    Disable,
    /// It never uses TLS, unless a CA is given.
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl SslMode {
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text.to_ascii_lowercase().as_str() {
            "disable" => Self::Disable,
            "allow" => Self::Allow,
            "prefer" => Self::Prefer,
            "require" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" => Self::VerifyFull,
            _ => return None,
        })
    }
}

/// The certificates and the key are each a file's name, or PEM. Every connection reads the files,
/// so that renewed ones need no restart.
#[derive(Clone)]
pub(super) struct Tls {
    pub(super) mode: SslMode,
    /// Trusted besides the public CAs.
    pub(super) root_certificates: Option<String>,
    pub(super) client_certificates: Option<String>,
    pub(super) client_key: Option<String>,
}

pub(super) enum Negotiated {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

fn failure(cause: impl ToString) -> Error {
    EngineError::Tls(cause.to_string()).into()
}

fn explain(error: Error) -> Error {
    let cause = format!("{error:?}");
    match (CERTIFICATE_REQUIREMENTS.iter().find(|(name, _)| cause.contains(name)), error) {
        (Some(&(_, requirement)), Error::Engine(error)) => {
            Error::Certificate { requirement, cause: error.to_string() }
        }
        (_, error) => error,
    }
}

fn read_pem(source: &str) -> Result<Cow<'_, [u8]>> {
    if source.trim_start().starts_with("-----BEGIN") {
        return Ok(source.as_bytes().into());
    }
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{source}: {error}"));
    Ok(std::fs::read(source).map_err(named).map_err(EngineError::io)?.into())
}

fn read_certificates(parameter: &str, source: &str) -> Result<Vec<CertificateDer<'static>>> {
    let pem = read_pem(source)?;
    let certificates = CertificateDer::pem_slice_iter(&pem).collect::<std::result::Result<_, _>>();
    certificates.map_err(|error| failure(format!("{parameter}: {error}")))
}

impl Tls {
    pub(super) async fn negotiate(&self, mut socket: TcpStream, host: &str) -> Result<Negotiated> {
        if self.mode < SslMode::Prefer {
            return Ok(Negotiated::Plain(socket));
        }

        // Only one byte is read, so that no later plaintext can pass for a part of the session.
        socket.write_all(&SSL_REQUEST).await.map_err(EngineError::io)?;
        match socket.read_u8().await.map_err(EngineError::io)? {
            b'S' => self.handshake(socket, host).await.map_err(explain),
            b'N' if self.mode == SslMode::Prefer => Ok(Negotiated::Plain(socket)),
            b'N' => Err(failure("server does not support TLS")),
            _ => Err(failure("the server does not answer as PostgreSQL does")),
        }
    }

    async fn handshake(&self, socket: TcpStream, host: &str) -> Result<Negotiated> {
        let name = ServerName::try_from(host.to_owned()).map_err(failure)?;
        let connector = TlsConnector::from(Arc::new(self.client_config()?));
        let stream = connector.connect(name, socket).await.map_err(EngineError::io)?;
        Ok(Negotiated::Encrypted(Box::new(stream)))
    }

    fn client_config(&self) -> Result<ClientConfig> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { mode: self.mode, roots: self.roots()?, algorithms };

        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().map_err(failure)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));

        match (&self.client_certificates, &self.client_key) {
            (None, None) => Ok(builder.with_no_client_auth()),
            (Some(certificates), Some(key)) => {
                let chain = read_certificates("sslcert", certificates)?;
                let key = PrivateKeyDer::from_pem_slice(&read_pem(key)?);
                let key = key.map_err(|error| failure(format!("sslkey: {error}")))?;
                builder.with_client_auth_cert(chain, key).map_err(failure)
            }
            _ => Err(failure("sslcert and sslkey must be given together")),
        }
    }

    fn roots(&self) -> Result<RootCertStore> {
        if self.mode < SslMode::VerifyCa {
            return Ok(RootCertStore::empty());
        }

        let mut roots = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        if let Some(source) = &self.root_certificates {
            for certificate in read_certificates("sslrootcert", source)? {
                roots.add(certificate).map_err(failure)?;
            }
        }
        Ok(roots)
    }
}

#[derive(Debug)]
struct Verifier {
    mode: SslMode,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if self.mode >= SslMode::VerifyCa {
            let (roots, algorithms) = (&self.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        if self.mode >= SslMode::VerifyFull {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
