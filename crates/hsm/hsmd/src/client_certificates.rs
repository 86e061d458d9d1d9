//! Decides which client certificates are trusted: those under the CA in `hsmd.toml`, and those
//! under a trust anchor that the cluster's admins registered.

use std::sync::Arc;
use std::time::Duration;

use casemate_hsm::{ClientTrust, Time};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, PeerIncompatible, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};

/// The CA of `client_certificates.ca`, if that is set.
pub(crate) type ConfiguredCa = Option<ClientCa>;

/// The CA certificates from `hsmd.toml`.
#[derive(Clone)]
pub(crate) struct ClientCa {
    pub(crate) webpki: Arc<dyn ClientCertVerifier>,
    /// Validates the version 1 certificates of `openssl x509 -req`, which webpki cannot parse.
    pub(crate) version_1: ClientTrust,
}

impl ClientCa {
    fn verify(&self, chain: &[CertificateDer<'_>], now: Time) -> Result<(), rustls::Error> {
        let (client, intermediates) =
            chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        if ClientTrust::is_version_1(client) {
            let trusted = self.version_1.trusts(chain, now);
            return if trusted { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) };
        }
        let time = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
        self.webpki.verify_client_cert(client, intermediates, time).map(drop)
    }
}

/// The rules for one connection.
#[derive(Clone)]
pub(crate) struct ClientPolicy {
    pub(crate) configured: ConfiguredCa,
    pub(crate) registered: ClientTrust,
}

impl ClientPolicy {
    pub(crate) fn trusts(&self, chain: &[CertificateDer<'_>], now: Time) -> bool {
        self.registered.trusts(chain, now)
            || self.configured.as_ref().is_some_and(|ca| ca.verify(chain, now).is_ok())
    }

    /// Returns the handshake's verifier; `None` if clients are not asked for a certificate.
    pub(crate) fn verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        if !self.registered.has_anchors() && self.configured.is_none() {
            return None;
        }
        let provider = crate::approved_tls::provider();
        let algorithms = provider.signature_verification_algorithms;
        Some(Arc::new(Verifier { policy: self.clone(), algorithms }))
    }
}

/// Checks possession of the key. An untrusted certificate counts as none, so that registering the
/// first anchor disconnects nobody; with a CA in `hsmd.toml` it fails the handshake.
struct Verifier {
    policy: ClientPolicy,
    algorithms: WebPkiSupportedAlgorithms,
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Verifier")
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A hint would hide the registered anchors from a client that chooses by it.
        let configured =
            self.policy.configured.as_ref().filter(|_| !self.policy.registered.has_anchors());
        configured.map_or(&[], |ca| ca.webpki.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        client: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let chain: Vec<_> = std::iter::once(client).chain(intermediates).cloned().collect();
        let time = Time(now.as_secs().saturating_mul(1_000));
        match &self.policy.configured {
            Some(ca) if !self.policy.registered.trusts(&chain, time) => {
                ca.verify(&chain, time).map(|()| ClientCertVerified::assertion())
            }
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    /// Uses the bare key, because rustls rejects the version 1 certificates of `openssl x509 -req`.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = ClientTrust::public_key(certificate).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
