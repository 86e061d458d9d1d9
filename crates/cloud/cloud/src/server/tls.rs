//! Loads the API's TLS certificate. If the operator has configured none, it generates one under a
//! private CA.

use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use casemate_aws_wire::UnixSeconds;
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::files;
use casemate_keyfile::{Identity, Reader};
use casemate_secrets::Kind;
use casemate_service::tls::{self, PrivateCa};
use nix::sys::memfd::{MFdFlags, memfd_create};
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::TlsAcceptor;

/// The file with the CA certificate that clients must trust if the API's certificate is generated.
pub(crate) fn generated_ca(config: &Config) -> PathBuf {
    config.hsms.directory.join("api-ca.crt")
}

/// The certificate that the listener presents, which can be replaced while it runs.
pub(crate) struct Certificate {
    key_file: PathBuf,
    chain_file: PathBuf,
    /// The names that clients are known to use, which the certificate should therefore have.
    expected: Vec<String>,
    current: RwLock<Loaded>,
}

struct Loaded {
    acceptor: TlsAcceptor,
    chain: Vec<Vec<u8>>,
    validity: Range<UnixSeconds>,
    authority: String,
}

impl Loaded {
    /// Returns the `names` for which a client would reject the certificate.
    fn missing(&self, names: &[String]) -> Vec<String> {
        let leaf = CertificateDer::from(self.chain.first().map(Vec::as_slice).unwrap_or_default());
        names.iter().filter(|name| !has_name(&leaf, name)).cloned().collect()
    }
}

/// Whether a client that connects to `name` would accept the certificate for it.
fn has_name(leaf: &CertificateDer<'_>, name: &str) -> bool {
    // A client never asks for a wildcard, so a name that matches it is tested instead.
    let name = ServerName::try_from(name.replace('*', "any"));
    let parsed = ParsedCertificate::try_from(leaf).ok().zip(name.ok());
    parsed.is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

/// Whether a certificate can have `name` in such a way that clients accept it. A trial certificate
/// decides that.
fn is_usable_name(ca: &PrivateCa, name: &str) -> bool {
    let issued = ca.issue("trial", vec![name.into()], ServerAuth).ok();
    let leaf = issued.and_then(|(pem, _key)| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
    leaf.is_some_and(|leaf| has_name(&leaf, name))
}

/// Fails if the generated certificate would get a name that no client accepts. Correcting the name
/// later would replace the CA that every tenant trusts.
pub(crate) fn check_names(config: &Config) -> Result<()> {
    if config.tls.certificate.is_some() || config.tls.names.is_empty() {
        return Ok(());
    }

    let ca = PrivateCa::generate("trial")?;
    match config.tls.names.iter().find(|name| !is_usable_name(&ca, name)) {
        None => Ok(()),
        Some(name) => Err(format!(
            "no client would accept a certificate for {name:?}: write only a host name in ASCII or an \
             IP address, such as kms.example.org, without a scheme, a port or a path"
        )
        .into()),
    }
}

impl Certificate {
    /// Loads the certificate. If none is configured and none has been generated yet, it generates
    /// one first.
    pub(crate) fn load(config: &Config) -> Result<Self> {
        let generated = config.generated_identity();
        if config.tls.certificate.is_none() && !generated.exists() {
            generate(config, &generated)?;
        }

        let [key_file, chain_file] = [&config.tls.key, &config.tls.certificate]
            .map(|file| file.as_ref().unwrap_or(&generated).clone());
        let current = RwLock::new(read(&key_file, &chain_file)?);

        let (mut expected, address) = (config.tls.names.clone(), config.listen.ip());
        if config.tls.certificate.is_none()
            && !address.is_unspecified()
            && !expected.contains(&address.to_string())
        {
            expected.push(address.to_string());
        }
        Ok(Self { key_file, chain_file, expected, current })
    }

    fn current(&self) -> RwLockReadGuard<'_, Loaded> {
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.current().acceptor.clone()
    }

    /// The validity period of the certificate in the chain that expires first.
    pub(crate) fn validity(&self) -> Range<UnixSeconds> {
        self.current().validity.clone()
    }

    /// The CA that clients must trust.
    pub(crate) fn authority(&self) -> String {
        self.current().authority.clone()
    }

    pub(crate) fn missing_names(&self) -> Vec<String> {
        self.current().missing(&self.expected)
    }

    /// Reads the files again. Open connections are not affected.
    pub(crate) fn reload(&self) {
        let loaded = read(&self.key_file, &self.chain_file);
        casemate_events::tasks::note("reload the TLS certificate", &loaded);
        if let Ok(loaded) = loaded
            && loaded.chain != self.current().chain
        {
            *self.current.write().unwrap_or_else(PoisonError::into_inner) = loaded;
            tracing::info!("reloaded the TLS certificate");
        }
    }
}

fn identity(key_file: &Path, chain_file: &Path) -> Result<Identity> {
    if !casemate_secrets::is_under_host_seal(key_file) {
        return Ok(Reader::default().identity(key_file, chain_file)?);
    }

    // Only the generated file is encrypted on a sealed host's disk, and it has both the key and the
    // certificate. The reader needs a path, so the plaintext goes into an in-memory file.
    let mut opened = File::from(memfd_create(c"api.pem", MFdFlags::MFD_CLOEXEC)?);
    opened.write_all(&casemate_secrets::read(key_file)?)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
    Reader::default().identity(&path, &path).context(key_file.display())
}

fn read(key_file: &Path, chain_file: &Path) -> Result<Loaded> {
    let identity = identity(key_file, chain_file)?;
    let periods = identity.chain.iter().map(|it| tls::period(it)).collect::<Result<Vec<_>>>()?;
    let validity = periods.into_iter().min_by_key(|it| it.end).unwrap_or_default();
    let authority = tls::authority(&identity)?;

    let mut server = tls::server(&identity, WebPkiClientVerifier::no_client_auth())?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Loaded { acceptor: Arc::new(server).into(), chain: identity.chain, validity, authority })
}

/// Generates the certificate if necessary, and fails if it cannot be used.
pub(crate) fn acceptor(config: &Config) -> Result<TlsAcceptor> {
    Ok(Certificate::load(config)?.acceptor())
}

/// Replaces the generated certificate, and with it the CA, if it lacks a configured name.
pub(crate) fn generate_if_names_are_missing(config: &Config) -> Result<()> {
    let file = config.generated_identity();
    if config.tls.certificate.is_some() || !file.exists() {
        return Ok(());
    }
    if read(&file, &file)?.missing(&names(config)).is_empty() {
        Ok(())
    } else {
        generate(config, &file)
    }
}

fn names(config: &Config) -> Vec<String> {
    let own = ["localhost".into(), "127.0.0.1".into(), config.listen.ip().to_string()];
    config.tls.names.iter().cloned().chain(own).collect()
}

/// Generates a CA and a certificate under it. The CA's key is discarded, so a client that trusts
/// the CA trusts only this one certificate.
fn generate(config: &Config, identity: &Path) -> Result<()> {
    let ca = PrivateCa::generate("Casemate cloud API CA")?;
    files::write(&generated_ca(config), files::PUBLIC, ca.certificate())?;
    let (certificate, key) = ca.issue("Casemate cloud API", names(config), ServerAuth)?;
    Ok(casemate_secrets::write(identity, Kind::ApiIdentity, (certificate + &key).as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_name_or_an_address_is_usable() {
        let ca = PrivateCa::generate("test").unwrap();
        for name in ["kms", "KMS.example.org", "*.example.org", "192.0.2.1", "2001:db8::1"] {
            assert!(is_usable_name(&ca, name), "{name}");
        }

        let mistakes = [
            "",
            " kms",
            "https://kms.example.org",
            "kms.example.org:8443",
            "kms.example.org/",
            "a.example.org,b.example.org",
            "[2001:db8::1]",
            "192.0.2.0/24",
            "192.0.2.256",
            "*",
            "schlüssel.example.org",
            "kms.example.org.",
            "$API_NAME",
        ];
        for name in mistakes {
            assert!(!is_usable_name(&ca, name), "{name}");
        }
    }
}
