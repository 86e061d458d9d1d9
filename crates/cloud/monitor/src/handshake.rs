//! Opens TLS connections for probes. A probe sends no secret, so it does not authenticate the
//! server. That also lets it read a certificate that has expired.

use std::sync::Arc;
use std::time::Duration;

use casemate_service::tls::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Accepts any certificate. It checks only that the server has the certificate's private key.
#[derive(Debug)]
struct AnyIssuer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyIssuer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Fails if `work` takes longer than [`TIMEOUT`].
pub(crate) async fn in_time<T>(
    work: impl Future<Output = casemate_installation::error::Result<T>>,
) -> casemate_installation::error::Result<T> {
    let late = |_| Err(format!("there was no answer within {TIMEOUT:?}").into());
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(late)
}

pub(crate) async fn connect(
    stream: TcpStream,
    host: &str,
) -> casemate_installation::error::Result<TlsStream<TcpStream>> {
    let verifier = Arc::new(AnyIssuer(provider().signature_verification_algorithms));
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config =
        builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}

/// Returns the server's chain in DER.
pub(crate) async fn certificates(
    stream: TcpStream,
    host: &str,
) -> casemate_installation::error::Result<Vec<Vec<u8>>> {
    let mut stream = connect(stream, host).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let chain = chain.iter().map(|it| it.to_vec()).collect();
    drop(stream.shutdown().await);
    Ok(chain)
}
