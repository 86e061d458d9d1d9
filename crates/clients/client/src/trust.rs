//! Authenticates the cluster, in two steps:
//!
//! 1. The cluster certificate chains to a configured CA, names the cluster, has the pinned key and is valid.
//! 2. The HSM's own certificate is signed by the cluster key and is valid.
//!
//! Other server certificates from the same CA are therefore rejected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_crypto::digest;
use casemate_protocol::identity::{ClusterId, HsmId};
use casemate_x509::{
    Algorithms, Certificate, PathError, PathValidator, Validity, ValidityError, parse_all,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::config::Trust;

/// Why a server is refused that is an HSM's peer port.
const PEER_PORT: &str = "this is the port on which HSMs reach each other: configure the HSM's port for clients, which is usually 2223";

/// Why a chain is refused.
#[derive(Debug, thiserror::Error)]
enum Distrust {
    #[error("its cluster certificate is not signed by the CA of the configuration")]
    OtherCa,
    #[error("its certificate is for {named}, not for {wanted}")]
    OtherCluster { named: String, wanted: String },
    #[error("{0}")]
    Other(String),
}

impl From<&str> for Distrust {
    fn from(cause: &str) -> Self {
        Self::Other(cause.into())
    }
}

/// Verifies an HSM's certificates, and keeps the reason for a rejection.
#[derive(Debug)]
pub(crate) struct Verifier {
    trust: Option<Trust>,
    provider: Arc<CryptoProvider>,
    refused: Mutex<Option<String>>,
    is_certificate_requested: AtomicBool,
}

impl Verifier {
    pub(crate) fn new(trust: Option<Trust>, provider: Arc<CryptoProvider>) -> Self {
        Self { trust, provider, refused: Mutex::new(None), is_certificate_requested: false.into() }
    }

    /// Notes that the server asks for a client certificate, which it does before it sends its own.
    pub(crate) fn note_certificate_request(&self) {
        self.is_certificate_requested.store(true, Ordering::Relaxed);
    }

    /// The peer port asks for a certificate, and presents only a self-signed one with its HSM's id.
    /// An HSM that awaits a restore presents that one to clients, but asks for none.
    fn is_peer_port(&self, leaf: &[u8], others: &[CertificateDer<'_>]) -> bool {
        let is_identity = |leaf: Certificate<'_>| {
            leaf.common_names().any(|name| name.parse::<HsmId>().is_ok())
                && leaf.is_signed_by(&leaf, Algorithms::Basic)
        };
        others.is_empty()
            && self.is_certificate_requested.load(Ordering::Relaxed)
            && Certificate::parse(leaf).is_some_and(is_identity)
    }

    /// Returns why the last handshake was refused.
    pub(crate) fn refused(&self) -> Option<String> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A renewed certificate usually starts at the moment of issue, and this host's clock may be behind.
const CLOCK_SKEW_SECONDS: u64 = 3_600;

const fn valid_at(seconds: u64) -> Validity {
    Validity { starts_by: seconds.saturating_add(CLOCK_SKEW_SECONDS), lasts_until: seconds }
}

/// Finds an acceptable cluster certificate in a bundle. While the CA is being replaced there are two.
fn check_cluster<'a>(
    trust: &Trust,
    bundle: &'a [u8],
    validity: Validity,
) -> Result<Certificate<'a>, Distrust> {
    let anchors = &parse_all(&trust.ca).ok_or("the configured CA certificate is malformed")?;
    let presented = parse_all(bundle).ok_or("its cluster certificate is malformed")?;
    let (current, others) = presented
        .split_first()
        .ok_or("it presents no cluster certificate: is the cluster initialised?")?;
    let validator =
        PathValidator { anchors, intermediates: &presented, algorithms: Algorithms::All };
    let check = |certificate: &Certificate<'a>| {
        // A cluster certificate that is itself configured as trusted needs no path.
        if !anchors.iter().any(|anchor| anchor.der() == certificate.der()) {
            validator.validate(certificate, validity).map_err(|error| explain(&error))?;
        }
        check_identity(trust, certificate).map(|()| certificate.clone())
    };
    let previous = others.iter().find(|certificate| named_cluster(trust, certificate).is_some());
    check(current).or_else(|cause| previous.and_then(|it| check(it).ok()).ok_or(cause))
}

fn explain(error: &PathError) -> Distrust {
    let remedy = match error {
        PathError::Untrusted => return Distrust::OtherCa,
        PathError::Validity(ValidityError::Expired(_)) => {
            "run `casemate cluster renew-certificate --csr FILE`"
        }
        PathError::Validity(ValidityError::NotYetValid(_)) => "check this host's clock",
    };
    Distrust::Other(format!("its cluster certificate {error}: {remedy}"))
}

/// Returns the cluster that a certificate names, if `trust` accepts that cluster.
fn named_cluster(trust: &Trust, certificate: &Certificate<'_>) -> Option<ClusterId> {
    match trust.cluster_id() {
        Some(required) => certificate.names(required).then_some(required),
        None => certificate.common_names().find_map(|name| name.parse().ok()),
    }
}

fn check_identity(trust: &Trust, certificate: &Certificate<'_>) -> Result<(), Distrust> {
    if named_cluster(trust, certificate).is_none() {
        let names: Vec<_> = certificate.common_names().collect();
        return Err(Distrust::OtherCluster { named: names.join(", "), wanted: trust.describe() });
    }
    if trust.key_sha256.is_some_and(|pinned| pinned != digest::sha256(&[certificate.spki()])) {
        return Err("its cluster key differs from the pinned one".into());
    }
    Ok(())
}

/// Finds a cluster certificate that had been issued by `seconds` since 1970, expired or not.
pub(crate) fn check_issued<'a>(
    trust: &Trust,
    bundle: &'a [u8],
    seconds: u64,
) -> Result<Certificate<'a>, String> {
    check_cluster(trust, bundle, valid_at(seconds).or_expired()).map_err(|it| it.to_string())
}

/// Verifies a cluster certificate at a time since 1970, and returns its SubjectPublicKeyInfo (DER).
///
/// # Errors
/// The check that failed.
pub fn cluster_key(trust: &Trust, certificate: &[u8], now: Duration) -> Result<Vec<u8>, String> {
    signer(trust, certificate, now).map(|(_, key)| key)
}

/// Returns the id and the key of the cluster whose certificate was valid at a time since 1970.
pub(crate) fn signer(
    trust: &Trust,
    bundle: &[u8],
    then: Duration,
) -> Result<(ClusterId, Vec<u8>), String> {
    let certificate =
        check_cluster(trust, bundle, valid_at(then.as_secs())).map_err(|it| it.to_string())?;
    let cluster = named_cluster(trust, &certificate).unwrap_or(trust.cluster);
    Ok((cluster, certificate.spki().to_vec()))
}

/// Verifies the chain that an HSM presents.
///
/// # Errors
/// The check that failed.
pub fn check(
    trust: &Trust,
    leaf: &[u8],
    others: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), String> {
    check_chain(trust, leaf, others, now).map_err(|it| it.to_string())
}

fn check_chain(
    trust: &Trust,
    leaf: &[u8],
    others: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Distrust> {
    let leaf = Certificate::parse(leaf).ok_or("its certificate is malformed")?;
    if others.iter().any(|der| Certificate::parse(der).is_none()) {
        return Err("its cluster certificate is malformed".into());
    }
    let bundle: Vec<u8> = others.iter().flat_map(|der| der.iter().copied()).collect();
    let cluster = check_cluster(trust, &bundle, valid_at(now.as_secs()))?;
    if !leaf.is_signed_by(&cluster, Algorithms::Basic) {
        return Err("its certificate is not signed by the cluster's key".into());
    }
    leaf.check_validity(Validity::at(now.as_secs()))
        .map_err(|error| Distrust::Other(format!("its certificate {error}")))
}

/// Adds the setting to correct. A connection does not know from which kind of file it was made.
fn with_key(cause: Distrust) -> String {
    match cause {
        Distrust::OtherCa => format!("{cause} (`cluster.ca`, or `hsm_ca_file` in a .cfg)"),
        Distrust::OtherCluster { .. } => format!(
            "{cause} (`cluster.id`, or `casemate.settings.pin` in a .cfg; to change clusters, configure the client again)"
        ),
        Distrust::Other(cause) => cause,
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let checked = match &self.trust {
            _ if self.is_peer_port(end_entity, intermediates) => Err(PEER_PORT.to_owned()),
            Some(trust) => check_chain(trust, end_entity, intermediates, now).map_err(with_key),
            None => Ok(()),
        };
        checked.map_err(|cause| {
            *self.refused.lock().unwrap_or_else(PoisonError::into_inner) = Some(cause);
            rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.2 is not spoken".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, PublicKeyData as _};

    /// 2030-01-01.
    const NOW: u64 = 1_893_456_000;

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = rcgen::date_time_ymd(2029, 1, 1);
        params.not_after = rcgen::date_time_ymd(2031, 1, 1);
        params
    }

    /// A certificate that names `issuer`, whichever key signs it.
    fn issued(
        params: &CertificateParams,
        key: &KeyPair,
        (issuer, by): (&str, &KeyPair),
    ) -> Vec<u8> {
        let issuer = self::params(issuer);
        let issuer = Issuer::from_params(&issuer, by);
        params.signed_by(key, &issuer).unwrap().der().to_vec()
    }

    struct Keys {
        ca: KeyPair,
        cluster: KeyPair,
        foreign: KeyPair,
        leaf: KeyPair,
    }

    fn case(keys: &Keys, cluster: &[u8], leaf: &[u8], now: u64) -> Result<(), String> {
        let ca = params("customer").self_signed(&keys.ca).unwrap().der().to_vec();
        let id = ClusterId::from_bytes([7; 10]);
        let key_sha256 = Some(digest::sha256(&[&keys.cluster.subject_public_key_info()]));
        let trust = Trust { cluster: id, ca, key_sha256 };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
        check(&trust, leaf, &[CertificateDer::from(cluster.to_vec())], now)
    }

    /// A certificate from the same CA, or one with the right names, is not enough.
    #[test]
    fn only_the_customers_ca_and_the_clusters_key_make_a_chain() {
        let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let keys = Keys { ca: key(), cluster: key(), foreign: key(), leaf: key() };
        let id = ClusterId::from_bytes([7; 10]).to_string();
        let (customer, hsm) = (("customer", &keys.ca), params("hsm"));
        let cluster = issued(&params(&id), &keys.cluster, customer);
        let leaf = issued(&hsm, &keys.leaf, (&id, &keys.cluster));
        assert_eq!(case(&keys, &cluster, &leaf, NOW), Ok(()));

        let same_name = issued(&params(&id), &keys.cluster, ("customer", &keys.foreign));
        let other_name = issued(&params(&id), &keys.cluster, ("another", &keys.foreign));
        let pretends = issued(&params(&id), &keys.cluster, ("another", &keys.ca));
        let renamed = issued(&params("cluster-another"), &keys.cluster, customer);
        let other_key = issued(&params(&id), &keys.foreign, customer);
        let by_another = issued(&hsm, &keys.leaf, (&id, &keys.foreign));
        let by_the_ca = issued(&hsm, &keys.leaf, customer);
        let by_itself = hsm.self_signed(&keys.leaf).unwrap().der().to_vec();
        for (what, cluster, leaf, cause) in [
            ("a foreign CA of the same name", &same_name, &leaf, "not signed by the CA"),
            ("a foreign CA", &other_name, &leaf, "not signed by the CA"),
            ("another issuer's name", &pretends, &leaf, "not signed by the CA"),
            ("another cluster's name", &renamed, &leaf, "is for cluster-another, not for"),
            ("another cluster's key", &other_key, &by_another, "differs from the pinned one"),
            ("a leaf by another cluster's key", &cluster, &by_another, "by the cluster's key"),
            ("a leaf by the CA itself", &cluster, &by_the_ca, "by the cluster's key"),
            ("a leaf by itself", &cluster, &by_itself, "by the cluster's key"),
            ("the leaf in the cluster's place", &leaf, &cluster, "not signed by the CA"),
        ] {
            let refused = case(&keys, cluster, leaf, NOW).unwrap_err();
            assert!(refused.contains(cause), "{what}: {refused}");
        }
        const YEAR: u64 = 365 * 86_400;
        for (now, cause) in
            [(NOW - 2 * YEAR, "is not valid before"), (NOW + 2 * YEAR, "expired on")]
        {
            let refused = case(&keys, &cluster, &leaf, now).unwrap_err();
            assert!(refused.contains(&format!("its cluster certificate {cause}")), "{refused}");
        }
        let mut old = params("hsm");
        old.not_after = rcgen::date_time_ymd(2029, 2, 1);
        let old = issued(&old, &keys.leaf, (&id, &keys.cluster));
        let refused = case(&keys, &cluster, &old, NOW).unwrap_err();
        assert!(refused.contains("its certificate expired on"), "{refused}");
    }
}
