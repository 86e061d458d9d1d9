//! The `[provider]` section of the configuration, and the TLS settings that it yields.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use casemate_crypto::Secret;
use casemate_keyfile::{Reader, read_certificates};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProviderConfig {
    pub(super) listen: SocketAddr,
    ca: Source,
    certificate: Source,
    key: Source,
}

/// A file, or PEM text in its place.
#[derive(Deserialize)]
#[serde(from = "String")]
enum Source {
    File(PathBuf),
    Text(Secret),
}

impl std::fmt::Debug for Source {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(formatter, "{}", path.display()),
            Self::Text(_) => formatter.write_str("PEM text"),
        }
    }
}

impl From<String> for Source {
    fn from(value: String) -> Self {
        // An error would quote a path, so anything that may be a pasted key is text.
        if value.contains("-----") || value.contains('\n') {
            Self::Text(Secret::from_vec(value.into_bytes()))
        } else {
            Self::File(value.into())
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot use `provider.{key}`: {cause}")]
pub(crate) struct ProviderPortError {
    key: &'static str,
    cause: String,
}

pub(super) fn unusable<E: std::fmt::Display>(key: &'static str) -> impl Fn(E) -> ProviderPortError {
    move |error| ProviderPortError { key, cause: error.to_string() }
}

type Chain = Vec<CertificateDer<'static>>;

impl Source {
    fn certificates(&self) -> Result<Chain, String> {
        match self {
            Self::File(path) => {
                let found = read_certificates(path).map_err(|error| error.to_string())?;
                Ok(found.into_iter().map(CertificateDer::from).collect())
            }
            Self::Text(text) => CertificateDer::pem_slice_iter(text.expose())
                .collect::<Result<Chain, _>>()
                .ok()
                .filter(|found| !found.is_empty())
                .ok_or_else(|| "the text is not a certificate in PEM".to_owned()),
        }
    }
}

fn read_identity(
    key: &Path,
    certificate: &Path,
) -> Result<(Chain, PrivateKeyDer<'static>), ProviderPortError> {
    let identity = Reader::default().identity(key, certificate).map_err(unusable("key"))?;
    let key = PrivateKeyDer::Pkcs8(identity.key.pkcs8().to_vec().into());
    Ok((identity.chain.into_iter().map(CertificateDer::from).collect(), key))
}

impl ProviderConfig {
    fn identity(&self) -> Result<(Chain, PrivateKeyDer<'static>), ProviderPortError> {
        match (&self.key, &self.certificate) {
            (Source::File(key), Source::File(certificate)) => read_identity(key, certificate),
            (Source::Text(key), certificate @ Source::Text(_)) => {
                let key = PrivateKeyDer::from_pem_slice(key.expose())
                    .map_err(|_quotes_the_key| "the text is not an unencrypted key in PEM")
                    .map_err(unusable("key"))?;
                Ok((certificate.certificates().map_err(unusable("certificate"))?, key))
            }
            _ => Err(unusable("key")("it and `provider.certificate` must both be files or PEM")),
        }
    }

    /// Reads the files, so it must run before the sandbox closes.
    pub(super) fn tls(&self) -> Result<ServerConfig, ProviderPortError> {
        let mut roots = RootCertStore::empty();
        for ca in self.ca.certificates().map_err(unusable("ca"))? {
            roots.add(ca).map_err(unusable("ca"))?;
        }
        let crypto = crate::approved_tls::provider();
        let clients =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&crypto))
                .build()
                .map_err(unusable("ca"))?;
        let (chain, key) = self.identity()?;
        let mut tls = ServerConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .and_then(|tls| tls.with_client_cert_verifier(clients).with_single_cert(chain, key))
            .map_err(unusable("key"))?;
        tls.send_tls13_tickets = 0;
        Ok(tls)
    }
}
