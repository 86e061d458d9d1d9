//! Parsed certificates and bundles.

use casemate_protocol::identity::ClusterId;
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;

use crate::signature::{self, Algorithms};

/// A parsed certificate.
#[derive(Clone, Debug)]
pub struct Certificate<'a> {
    der: &'a [u8],
    pub(crate) parsed: X509Certificate<'a>,
}

/// What a validity period must satisfy, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The latest acceptable `notBefore`.
    pub starts_by: u64,
    /// The earliest acceptable `notAfter`.
    pub lasts_until: u64,
}

impl Validity {
    /// Valid at `time`.
    #[must_use]
    pub const fn at(time: u64) -> Self {
        Self { starts_by: time, lasts_until: time }
    }

    /// Also accepts certificates that have expired.
    #[must_use]
    pub const fn or_expired(self) -> Self {
        Self { lasts_until: 0, ..self }
    }
}

/// Why a certificate is outside its validity period, with the date.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidityError {
    /// `notAfter` has passed.
    #[error("expired on {0}")]
    Expired(String),
    /// `notBefore` is in the future.
    #[error("is not valid before {0}")]
    NotYetValid(String),
}

/// Converts the certificates of a PEM text to a bundle; `None` if it is malformed or has none.
#[must_use]
pub fn from_pem(text: &str) -> Option<Vec<u8>> {
    let mut bundle = Vec::new();
    for block in Pem::iter_from_buffer(text.trim_start_matches('\u{feff}').as_bytes()) {
        let block = block.ok()?;
        if block.label == "CERTIFICATE" {
            bundle.extend(block.contents);
        }
    }
    (!bundle.is_empty()).then_some(bundle)
}

/// Parses a bundle; `None` if any part is malformed.
#[must_use]
pub fn parse_all(mut bundle: &[u8]) -> Option<Vec<Certificate<'_>>> {
    let mut certificates = Vec::new();
    while !bundle.is_empty() {
        let (rest, parsed) = X509Certificate::from_der(bundle).ok()?;
        certificates.push(Certificate { der: bundle.get(..bundle.len() - rest.len())?, parsed });
        bundle = rest;
    }
    Some(certificates)
}

impl<'a> Certificate<'a> {
    /// Parses exactly one certificate.
    #[must_use]
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        rest.is_empty().then_some(Self { der, parsed })
    }

    /// The encoded certificate.
    #[must_use]
    pub const fn der(&self) -> &'a [u8] {
        self.der
    }

    /// The encoded SubjectPublicKeyInfo.
    #[must_use]
    pub fn spki(&self) -> &[u8] {
        self.parsed.public_key().raw
    }

    /// The common names of the subject.
    pub fn common_names(&self) -> impl Iterator<Item = &str> {
        self.parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok())
    }

    /// Whether this is an X.509 version 1 certificate, as plain `openssl x509 -req` writes them.
    #[must_use]
    pub fn is_version_1(&self) -> bool {
        self.parsed.version() == x509_parser::x509::X509Version::V1
    }

    /// Whether the subject is this cluster.
    #[must_use]
    pub fn names(&self, cluster: ClusterId) -> bool {
        self.common_names().any(|name| name == cluster.to_string())
    }

    /// Whether the subject is any cluster.
    #[must_use]
    pub fn names_a_cluster(&self) -> bool {
        self.common_names().any(|name| name.parse::<ClusterId>().is_ok())
    }

    /// Whether no extended key usage restricts the key (RFC 5280 §4.2.1.12).
    #[must_use]
    pub fn is_general_purpose(&self) -> bool {
        self.parsed.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.any))
    }

    /// Whether the key may authenticate a TLS client.
    #[must_use]
    pub fn permits_client_authentication(&self) -> bool {
        let usage = self.parsed.extended_key_usage();
        usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.any || it.value.client_auth))
    }

    /// Whether this is a root or intermediate CA.
    #[must_use]
    pub fn is_ca(&self) -> bool {
        self.parsed.is_ca() || self.is_root(Algorithms::All)
    }

    /// `notAfter`, in seconds since 1970.
    #[must_use]
    pub fn expiry(&self) -> u64 {
        u64::try_from(self.parsed.validity().not_after.timestamp()).unwrap_or(0)
    }

    /// Checks the validity period.
    ///
    /// # Errors
    /// [`ValidityError`].
    pub fn check_validity(&self, required: Validity) -> Result<(), ValidityError> {
        let period = self.parsed.validity();
        if u64::try_from(period.not_before.timestamp()).unwrap_or(0) > required.starts_by {
            return Err(ValidityError::NotYetValid(period.not_before.to_string()));
        }
        if self.expiry() < required.lasts_until {
            return Err(ValidityError::Expired(period.not_after.to_string()));
        }
        Ok(())
    }

    /// Whether this is a self-signed CA. Version 1 roots have no extensions to say so.
    #[must_use]
    pub fn is_root(&self, algorithms: Algorithms) -> bool {
        let is_ca = self.parsed.basic_constraints().is_ok_and(|constraints| match constraints {
            Some(constraints) => constraints.value.ca,
            None => self.parsed.extensions().is_empty(),
        });
        is_ca && self.is_issued_by(self, algorithms)
    }

    pub(crate) fn is_issued_by(&self, issuer: &Self, algorithms: Algorithms) -> bool {
        self.parsed.issuer() == issuer.parsed.subject() && self.is_signed_by(issuer, algorithms)
    }

    /// Whether the key of `signer` signed this certificate. Names are not compared.
    #[must_use]
    pub fn is_signed_by(&self, signer: &Self, algorithms: Algorithms) -> bool {
        signature::verify_certificate(&self.parsed, signer.parsed.public_key(), algorithms)
    }

    /// Whether the subject's key signed `message`: with Ed25519, or with ECDSA or RSA over SHA-256.
    #[must_use]
    pub fn has_signed(&self, message: &[u8], signature: &[u8], algorithms: Algorithms) -> bool {
        signature::verify_message(self.parsed.public_key(), message, signature, algorithms)
    }
}
