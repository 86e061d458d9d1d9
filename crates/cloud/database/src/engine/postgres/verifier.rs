//! Verifies the certificate of a PostgreSQL server, as strictly as `sslmode` requires.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    VerifierBuilderError, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor,
    verify_server_name,
};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(super) struct Verifier {
    /// The trusted CAs. If `None`, any certificate is accepted.
    roots: Option<Arc<RootCertStore>>,
    checks_name: bool,
    revocations: Vec<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Creates a verifier. If revocation `lists` are given, each CA of the server's chain needs a
    /// list that has not expired, as in libpq.
    pub(super) fn new(
        roots: Option<RootCertStore>,
        checks_name: bool,
        lists: &[CertificateRevocationListDer<'static>],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let roots = roots.map(Arc::new);

        let mut revocations = Vec::new();
        if let Some(roots) = roots.as_ref().filter(|_| !lists.is_empty()) {
            let all = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
            // rustls consults only the first list of each CA, so each list also gets its own check.
            for list in lists {
                let one = all.clone().with_crls([list.clone()]);
                revocations.push(one.allow_unknown_revocation_status().build()?);
            }
            let all = all.with_crls(lists.iter().cloned());
            revocations.push(all.enforce_revocation_expiration().build()?);
        }

        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { roots, checks_name, revocations, algorithms })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if let Some(roots) = &self.roots {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }

        for verifier in &self.revocations {
            // rustls checks the name last, so an error about the name means that nothing is
            // revoked. Whether the name matters is decided below.
            match verifier.verify_server_cert(certificate, intermediates, name, &[], now) {
                Ok(_)
                | Err(rustls::Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) => {}
                Err(error) => return Err(error),
            }
        }

        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
