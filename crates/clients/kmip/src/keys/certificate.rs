//! The attributes that follow from an X.509 certificate.

use crate::attributes::{AttributeList, rules};
use crate::enumerations::CertificateType;
use crate::error::{Failure, Result};
use crate::ttlv::{Structure, Tag};

pub(super) fn describe(der: &[u8], attributes: &mut AttributeList) -> Result<()> {
    let Ok(([], certificate)) = x509_parser::parse_x509_certificate(der) else {
        return Err(Failure::invalid_field(
            "the Certificate Value is not one X.509 certificate in DER",
        ));
    };
    attributes.agree(rules::CERTIFICATE_TYPE, CertificateType::X509)?;
    attributes.agree(rules::CERTIFICATE_LENGTH, i32::try_from(der.len()).unwrap_or(i32::MAX))?;
    let issuer =
        Structure::new().with(Tag::ISSUER_DISTINGUISHED_NAME, certificate.issuer().as_raw());
    let subject =
        Structure::new().with(Tag::SUBJECT_DISTINGUISHED_NAME, certificate.subject().as_raw());
    let identifier = issuer.clone().with(Tag::CERTIFICATE_SERIAL_NUMBER, certificate.raw_serial());
    attributes.set(rules::X509_IDENTIFIER, identifier);
    attributes.set(rules::X509_ISSUER, issuer);
    attributes.set(rules::X509_SUBJECT, subject);
    Ok(())
}
