//! Generates root CAs: for development clusters, `casemate setup` and a cloud installation.

use std::ops::Range;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use crate::error::Error;

/// The parameters of a certificate that has only a common name, and no extensions.
#[must_use]
pub fn certificate_params(name: &str, validity: Range<OffsetDateTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (validity.start, validity.end);
    params
}

/// The parameters of a CA certificate. Its key may also sign authorizations.
#[must_use]
pub fn ca_params(
    name: &str,
    validity: Range<OffsetDateTime>,
    path_length: BasicConstraints,
) -> CertificateParams {
    let mut params = certificate_params(name, validity);
    params.is_ca = IsCa::Ca(path_length);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params
}

/// A self-signed P-256 CA.
pub struct RootCa {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl RootCa {
    /// Generates the key and its certificate.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate(
        name: &str,
        validity: Range<OffsetDateTime>,
        path_length: BasicConstraints,
    ) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let params = ca_params(name, validity, path_length);
        Ok(Self { certificate: params.self_signed(&key)?.pem(), issuer: Issuer::new(params, key) })
    }

    /// The certificate in PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key as PKCS#8 in PEM.
    #[must_use]
    pub fn key(&self) -> Zeroizing<String> {
        self.issuer.key().serialize_pem().into()
    }

    /// What signs certificates in this CA's name.
    #[must_use]
    pub const fn issuer(&self) -> &Issuer<'static, KeyPair> {
        &self.issuer
    }
}

/// A throwaway customer CA for development clusters.
pub struct DevCa(RootCa);

fn dev_validity() -> Range<OffsetDateTime> {
    rcgen::date_time_ymd(2024, 1, 1)..rcgen::date_time_ymd(2044, 1, 1)
}

impl DevCa {
    /// Generates a CA.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate() -> Result<Self, Error> {
        let name = "Casemate dev customer CA";
        Ok(Self(RootCa::generate(name, dev_validity(), BasicConstraints::Constrained(0))?))
    }

    /// The certificate in PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        self.0.certificate()
    }

    /// The private key as PKCS#8 in PEM.
    #[must_use]
    pub fn key(&self) -> Zeroizing<String> {
        self.0.key()
    }

    /// Issues a certificate for a request; both are PEM.
    ///
    /// # Errors
    /// If the request is invalid.
    pub fn sign(&self, csr: &str) -> Result<String, Error> {
        let mut request = CertificateSigningRequestParams::from_pem(csr)?;
        let Range { start, end } = dev_validity();
        (request.params.not_before, request.params.not_after) = (start, end);
        Ok(request.signed_by(self.0.issuer())?.pem())
    }
}
