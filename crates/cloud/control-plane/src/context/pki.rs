//! The installation's certificate authorities and what they issue.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use casemate_keyfile::{Identity, Reader};
use casemate_local::{RootCa, ca_params, certificate_params};
use casemate_sdk::admin::CustomerKey;
use casemate_sdk::provider::{Authority, Connection};
use rcgen::{
    BasicConstraints, CertificateSigningRequestParams, ExtendedKeyUsagePurpose as Purpose, IsCa,
    Issuer, KeyPair,
};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use zeroize::{Zeroize as _, Zeroizing};

use super::error::Result;
use crate::driver::TlsFiles;
use crate::model::Certificates;

const LONG_LIVED: Duration = Duration::days(30 * 365);
/// How long a daemon's certificate is valid. A daemon gets a new certificate at each start, and is
/// restarted after half of this time.
pub(crate) const DAEMON_VALIDITY: Duration = Duration::days(2 * 365);

/// A self-signed CA. Both fields are PEM.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ca {
    pub(crate) certificate: String,
    key: String,
}

impl Drop for Ca {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

fn valid_for(duration: Duration) -> Range<OffsetDateTime> {
    // The start is a fixed date, so that a certificate that was issued under a fast clock stays
    // valid when the clock is corrected.
    rcgen::date_time_ymd(2020, 1, 1)..OffsetDateTime::now_utc() + duration
}

pub(crate) fn dns_name(instance: &str) -> String {
    format!("{instance}.casemate.internal")
}

/// Certifies the key and subject of a CSR, and none of the extensions it may ask for.
fn certify(csr: &str, issuer: &Issuer<'_, KeyPair>) -> Result<String> {
    let request = CertificateSigningRequestParams::from_pem(csr)?;
    let mut params = certificate_params("", valid_for(LONG_LIVED));
    params.distinguished_name = request.params.distinguished_name;
    params.is_ca = IsCa::ExplicitNoCa;
    Ok(params.signed_by(&request.public_key, issuer)?.pem())
}

impl Ca {
    pub(super) fn generate(name: &str) -> Result<Self> {
        let ca = RootCa::generate(name, valid_for(LONG_LIVED), BasicConstraints::Unconstrained)?;
        Ok(Self { certificate: ca.certificate().to_owned(), key: ca.key().to_string() })
    }

    /// Generates a new root, and cross-signs it with this root. With the returned certificate, the
    /// new root is trusted wherever this one is.
    pub(super) fn successor(&self, name: &str) -> Result<(Self, String)> {
        let next = Self::generate(name)?;
        let params = ca_params(name, valid_for(LONG_LIVED), BasicConstraints::Unconstrained);
        let link = params.signed_by(&KeyPair::from_pem(&next.key)?, &self.issuer()?)?;
        Ok((next, link.pem()))
    }

    /// Returns this root as a customer's key, with which the provider authorizes operations on its
    /// own service clusters.
    pub(crate) fn customer_key(&self) -> Result<CustomerKey> {
        // The key reader accepts only paths. A pipe has a path and keeps the key off the disk.
        let (input, mut output) = io::pipe()?;
        output.write_all(self.key.as_bytes())?;
        drop(output);

        let path = format!("/proc/self/fd/{}", input.as_raw_fd());
        let key = Reader::default().private_key(path.as_ref()).map_err(io::Error::other)?;
        Ok(Identity { key, chain: vec![self.certificate_der()?] }.into())
    }

    /// Returns the private key and the certificate as one PEM text.
    pub(crate) fn key_and_certificate(&self) -> Zeroizing<String> {
        [self.key.as_str(), &self.certificate].join("\n").into()
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>> {
        Ok(Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?)
    }

    pub(crate) fn authority(&self) -> Result<Authority> {
        Ok(Authority::from_pkcs8(KeyPair::from_pem(&self.key)?.serialized_der())?)
    }

    pub(crate) fn certificate_der(&self) -> Result<Vec<u8>> {
        let block = x509_parser::pem::parse_x509_pem(self.certificate.as_bytes());
        Ok(block.or(Err(rcgen::Error::CouldNotParseCertificate))?.1.contents)
    }

    pub(crate) fn sign_request(&self, csr: &str) -> Result<String> {
        certify(csr, &self.issuer()?)
    }

    pub(crate) fn issue(
        &self,
        name: &str,
        purpose: Purpose,
        validity: Duration,
    ) -> Result<TlsFiles> {
        let mut params = certificate_params(name, valid_for(validity));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        params.subject_alt_names = vec![rcgen::SanType::DnsName(dns_name(name).try_into()?)];
        params.extended_key_usages = vec![purpose];

        Ok(TlsFiles {
            // The certificate is encoded afresh, because this text becomes part of a host's
            // configuration, to which a writer of the credentials must not add settings.
            ca: casemate_keyfile::certificates_to_pem(&[self.certificate_der()?]),
            certificate: params.signed_by(&key, &self.issuer()?)?.pem(),
            key: Zeroizing::new(key.serialize_pem()),
        })
    }

    /// Issues a daemon's server certificate for port 2225. A daemon cannot use the certificate as a
    /// client of other daemons.
    pub(crate) fn daemon_identity(&self, instance: &str) -> Result<TlsFiles> {
        self.issue(instance, Purpose::ServerAuth, DAEMON_VALIDITY)
    }

    /// Issues the server certificate of a pool host or a relay. The certificate is long-lived,
    /// because only the operator can replace it.
    pub(crate) fn host_identity(&self, host: &str) -> Result<TlsFiles> {
        self.issue(host, Purpose::ServerAuth, LONG_LIVED)
    }

    /// Issues the client certificate with which a front end connects to a relay's control port.
    pub(crate) fn controller_identity(&self) -> Result<casemate_relay::Identity> {
        let TlsFiles { ca, certificate, key } =
            self.issue("control-plane", Purpose::ClientAuth, DAEMON_VALIDITY)?;
        Ok(casemate_relay::Identity { ca, certificate, key: key.to_string() })
    }

    /// Prepares a connection to a daemon, with a new client certificate whose key exists only in
    /// memory.
    ///
    /// The certificate has a long validity, so that the front end can still reach a daemon whose
    /// clock is wrong, and report it.
    pub(crate) fn connect(&self, instance: &str, address: SocketAddr) -> Result<Connection> {
        let own = self.issue("control-plane", Purpose::ClientAuth, DAEMON_VALIDITY)?;
        Ok(Connection::new(address, &dns_name(instance), &own.ca, &own.certificate, &own.key)?)
    }
}

/// Issues the certificates that AWS's procedure for verifying a cluster expects. A new hardware key
/// certifies the CSR's key, and both roots certify the hardware key.
pub(crate) fn attest(csr: String, hsm: &str, provider: &Ca, maker: &Ca) -> Result<Certificates> {
    let name = format!("Casemate software HSM {hsm}");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let hardware = ca_params(&name, valid_for(LONG_LIVED), BasicConstraints::Unconstrained);

    Ok(Certificates {
        aws_hardware_certificate: Some(hardware.signed_by(&key, &provider.issuer()?)?.pem()),
        manufacturer_hardware_certificate: Some(hardware.signed_by(&key, &maker.issuer()?)?.pem()),
        hsm_certificate: Some(certify(&csr, &Issuer::new(hardware, key))?),
        cluster_csr: Some(csr),
        cluster_certificate: None,
    })
}
