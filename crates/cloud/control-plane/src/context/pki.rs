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
/// A daemon gets a new certificate at each start, and is restarted after half of this.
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
    // A fixed start, so that what a fast clock issued stays valid when the clock is corrected.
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

    /// A new root, and a certificate for its key by which it is trusted wherever this one is.
    pub(super) fn successor(&self, name: &str) -> Result<(Self, String)> {
        let next = Self::generate(name)?;
        let params = ca_params(name, valid_for(LONG_LIVED), BasicConstraints::Unconstrained);
        let link = params.signed_by(&KeyPair::from_pem(&next.key)?, &self.issuer()?)?;
        Ok((next, link.pem()))
    }

    /// Signs what the customer of a cluster under this root would sign.
    pub(crate) fn customer_key(&self) -> Result<CustomerKey> {
        // Keys are read only from paths, and a pipe keeps this one off the disk.
        let (input, mut output) = io::pipe()?;
        output.write_all(self.key.as_bytes())?;
        drop(output);
        let path = format!("/proc/self/fd/{}", input.as_raw_fd());
        let key = Reader::default().private_key(path.as_ref()).map_err(io::Error::other)?;
        Ok(Identity { key, chain: vec![self.certificate_der()?] }.into())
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
        let (mut params, key) =
            (certificate_params(name, valid_for(validity)), KeyPair::generate()?);
        params.subject_alt_names = vec![rcgen::SanType::DnsName(dns_name(name).try_into()?)];
        params.extended_key_usages = vec![purpose];
        Ok(TlsFiles {
            ca: self.certificate.clone(),
            certificate: params.signed_by(&key, &self.issuer()?)?.pem(),
            key: Zeroizing::new(key.serialize_pem()),
        })
    }

    /// A daemon's identity on port 2225. It is not valid as a client of other daemons.
    pub(crate) fn daemon_identity(&self, instance: &str) -> Result<TlsFiles> {
        self.issue(instance, Purpose::ServerAuth, DAEMON_VALIDITY)
    }

    /// A pool host's or a relay's identity as a server. Only the operator can replace it.
    pub(crate) fn host_identity(&self, host: &str) -> Result<TlsFiles> {
        self.issue(host, Purpose::ServerAuth, LONG_LIVED)
    }

    /// A front end's identity on a relay's control port.
    pub(crate) fn controller_identity(&self) -> Result<casemate_relay::Identity> {
        let TlsFiles { ca, certificate, key } =
            self.issue("control-plane", Purpose::ClientAuth, DAEMON_VALIDITY)?;
        Ok(casemate_relay::Identity { ca, certificate, key: key.to_string() })
    }

    /// The client's key exists only in this connection's memory. Its certificate is valid for long,
    /// so that the front end can reach, and then report, a daemon whose clock is wrong.
    pub(crate) fn connect(&self, instance: &str, address: SocketAddr) -> Result<Connection> {
        let own = self.issue("control-plane", Purpose::ClientAuth, DAEMON_VALIDITY)?;
        Ok(Connection::new(address, &dns_name(instance), &own.ca, &own.certificate, &own.key)?)
    }
}

/// Issues the chains of AWS's verification procedure: the CSR's key under one hardware key, which
/// both roots certify.
pub(crate) fn attest(csr: String, hsm: &str, provider: &Ca, maker: &Ca) -> Result<Certificates> {
    let (name, key) = (format!("Casemate software HSM {hsm}"), KeyPair::generate()?);
    let hardware = ca_params(&name, valid_for(LONG_LIVED), BasicConstraints::Unconstrained);
    Ok(Certificates {
        aws_hardware_certificate: Some(hardware.signed_by(&key, &provider.issuer()?)?.pem()),
        manufacturer_hardware_certificate: Some(hardware.signed_by(&key, &maker.issuer()?)?.pem()),
        hsm_certificate: Some(certify(&csr, &Issuer::new(hardware, key))?),
        cluster_csr: Some(csr),
        cluster_certificate: None,
    })
}
