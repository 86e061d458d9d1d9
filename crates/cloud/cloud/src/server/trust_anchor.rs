//! Finds the root of the listener's certificate, for clients that must be told to trust it.

use std::path::Path;

use casemate_installation::config::Config;
use casemate_keyfile::{certificates_to_pem, is_self_issued, read_certificates};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;

use super::tls::generated_ca;

/// The file names under which the playbook, cert-manager and the Helm chart put the root
/// certificate beside the server's certificate.
const NEIGHBORS: [&str; 2] = ["ca.crt", "api-ca.crt"];

/// Returns the root certificate in PEM. For a configured certificate, that is a self-issued
/// certificate in its chain or beside its file which verifies the chain.
pub(super) fn find(config: &Config) -> Option<String> {
    let read = |file: &Path| read_certificates(file).unwrap_or_default();
    let Some(file) = &config.tls.certificate else {
        return Some(certificates_to_pem(&read_certificates(&generated_ca(config)).ok()?));
    };

    let chain = read(file);
    let beside = NEIGHBORS.iter().flat_map(|name| read(&file.with_file_name(name)));
    let mut candidates = chain.iter().cloned().chain(beside);
    let root = candidates.find(|it| is_self_issued(it) && verifies(it, &chain))?;
    Some(certificates_to_pem(&[root]))
}

fn verifies(root: &[u8], chain: &[Vec<u8>]) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([CertificateDer::from(root)]);
    let chain = Vec::from_iter(chain.iter().map(|it| CertificateDer::from(it.as_slice())));
    let algorithms = casemate_service::tls::provider().signature_verification_algorithms.all;
    chain.split_first().is_some_and(|(leaf, others)| {
        ParsedCertificate::try_from(leaf).is_ok_and(|leaf| {
            let now = UnixTime::now();
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, others, now, algorithms)
                .is_ok()
        })
    })
}
