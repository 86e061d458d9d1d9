//! TLS on the client port: version 1.3 only, rustls over AWS-LC, with hybrid post-quantum key exchange preferred.
//!
//! The cluster key signs the leaf certificate inside the HSM. The leaf is renewed when the cluster certificate changes,
//! at half its lifetime, or when the clock is set back. Open connections keep theirs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use casemate_hsm::{ClientTrust, Reader, Time};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::client_certificates::{ClientCa, ClientPolicy, ConfiguredCa};
use crate::clock::Clock;

/// Why TLS cannot be configured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("the module has no TLS identity: {0}")]
    Identity(casemate_protocol::Error),
    #[error("TLS cannot be set up")]
    Rustls(#[from] rustls::Error),
    #[error("`client_certificates.ca`: {path} cannot be used: {cause}")]
    ClientCa { path: PathBuf, cause: String },
}

/// Reads the CA for client certificates. The handshake accepts a client without one, so that the daemon can send a
/// clear error.
pub(crate) fn client_verifier(ca: &Path) -> Result<ClientCa, TlsError> {
    let unusable = |cause: &dyn std::fmt::Display| TlsError::ClientCa {
        path: ca.to_owned(),
        cause: cause.to_string(),
    };
    let mut roots = RootCertStore::empty();
    let certificates =
        casemate_keyfile::read_certificates(ca).map_err(|error| unusable(&error.cause))?;
    let version_1 = ClientTrust::of_bundle(certificates.concat());
    for certificate in certificates {
        roots.add(CertificateDer::from(certificate)).map_err(|error| unusable(&error))?;
    }
    let provider = crate::approved_tls::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let webpki = verifier.allow_unauthenticated().build().map_err(|error| unusable(&error))?;
    Ok(ClientCa { webpki, version_1 })
}

struct Current {
    certificates: Vec<u8>,
    begins: Time,
    renew: Time,
    config: Arc<ServerConfig>,
    clients: ClientPolicy,
}

/// The current TLS configuration, renewed on demand.
pub(crate) struct Tls {
    reader: Reader,
    clock: Arc<Clock>,
    current: Mutex<Current>,
}

impl Tls {
    pub(crate) fn new(
        reader: Reader,
        clock: Arc<Clock>,
        clients: ConfiguredCa,
    ) -> Result<Self, TlsError> {
        let current = Mutex::new(build(&reader, clock.now(), clients)?);
        Ok(Self { reader, clock, current })
    }

    /// Returns the configuration for a new connection, and the policy for client certificates that it applies.
    pub(crate) fn config(&self) -> (Arc<ServerConfig>, ClientPolicy) {
        let now = self.clock.now();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        // After the clock is corrected backwards, clients would find the leaf not yet valid.
        let too_early = Clock::machine() < current.begins;
        let replaced = current.certificates != self.reader.presented_certificates()
            || self.reader.client_trust_changed(&current.clients.registered);
        if replaced || now >= current.renew || too_early {
            match build(&self.reader, now, current.clients.configured.clone()) {
                Ok(next) => *current = next,
                Err(error) => tracing::error!(%error, "the TLS identity could not be renewed"),
            }
        }
        (Arc::clone(&current.config), current.clients.clone())
    }
}

fn build(reader: &Reader, now: Time, configured: ConfiguredCa) -> Result<Current, TlsError> {
    let clients = ClientPolicy { configured, registered: reader.client_trust() };
    let certificates = reader.presented_certificates();
    let identity = reader.tls_identity(Clock::machine(), now).map_err(TlsError::Identity)?;
    let chain = identity.certificates.into_iter().map(CertificateDer::from).collect();
    let key = PrivatePkcs8KeyDer::from(identity.private_key.expose().to_vec());
    let provider = crate::approved_tls::provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?;
    let config = match clients.verifier() {
        Some(verifier) => config.with_client_cert_verifier(verifier),
        None => config.with_no_client_auth(),
    };
    let mut config = config.with_single_cert(chain, PrivateKeyDer::Pkcs8(key))?;
    config.max_early_data_size = 0;
    config.send_tls13_tickets = 0;
    let half = identity.ends.ms_since(now) / 2;
    let renew = now.after_ms(half);
    Ok(Current { certificates, begins: identity.begins, renew, config: Arc::new(config), clients })
}
