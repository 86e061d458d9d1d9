//! The customer's CA, which signs the cluster certificate and every authorization.

use std::ops::Range;
use std::path::Path;

use casemate_keyfile::{Identity, Reader, certificates_to_pem, is_self_issued};
use casemate_local::{RootCa, certificate_params};
use casemate_sdk::ClusterId;
use casemate_sdk::admin::{CertificateRequest, CustomerKey};
use rcgen::{BasicConstraints, CertificateSigningRequestParams, Issuer, KeyPair};
use time::{Duration, OffsetDateTime};

use super::files::{self, PUBLIC, SECRET};
use crate::error::{CliError, Result, failed, file_error};

const VALIDITY: Duration = Duration::days(3650);

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The root certificate in DER.
    pub(super) certificate: Vec<u8>,
    pub(super) key: CustomerKey,
}

fn validity() -> Range<OffsetDateTime> {
    // The HSM's clock may be behind this machine's.
    let start = OffsetDateTime::now_utc() - Duration::HOUR;
    start..start + VALIDITY
}

fn signing_error(error: rcgen::Error) -> CliError {
    failed(format!("cannot issue a certificate: {error}"))
}

impl Authority {
    /// Writes a new P-256 CA.
    pub(super) fn generate(cluster: ClusterId, key_path: &Path, certificate: &Path) -> Result {
        let name = format!("Customer CA of {cluster}");
        let ca = RootCa::generate(&name, validity(), BasicConstraints::Unconstrained)
            .map_err(signing_error)?;
        files::write(certificate, ca.certificate(), PUBLIC)?;
        files::write(key_path, &*ca.key(), SECRET)
    }

    pub(super) fn read(reader: &mut Reader<'_>, key: &Path, certificate: &Path) -> Result<Self> {
        let identity: Identity = reader.identity(key, certificate)?;
        let root = identity.chain.first().filter(|der| is_self_issued(der)).ok_or_else(|| {
            file_error(certificate, "not a root CA: see docs/operate/manual-setup.md")
        })?;
        let pair =
            KeyPair::try_from(identity.key.pkcs8()).map_err(|cause| file_error(key, cause))?;
        let issuer = Issuer::from_ca_cert_der(&root.as_slice().into(), pair)
            .map_err(|cause| file_error(certificate, cause))?;
        Ok(Self { issuer, certificate: root.clone(), key: identity.into() })
    }

    pub(super) fn certificate_pem(&self) -> String {
        certificates_to_pem(std::slice::from_ref(&self.certificate))
    }

    /// Certifies the request's key if it is that of `cluster`. Nothing else is taken from the request.
    pub(super) fn certify(
        &self,
        request: &CertificateRequest,
        cluster: ClusterId,
    ) -> Result<String> {
        request.verify(Some(cluster))?;
        let mut parsed =
            CertificateSigningRequestParams::from_pem(request.pem()).map_err(signing_error)?;
        parsed.params = certificate_params(&cluster.to_string(), validity());
        Ok(parsed.signed_by(&self.issuer).map_err(signing_error)?.pem())
    }
}
