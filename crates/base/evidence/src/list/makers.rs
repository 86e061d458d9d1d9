//! Checks the certificates of endorsement keys against the CAs of TPM makers.
//!
//! Validity periods are not checked: a TPM gets one certificate for life, and outlasts its maker's CAs.

use casemate_x509::{Algorithms, Certificate, PathValidator, Validity, parse_all};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

const AT_ANY_TIME: Validity = Validity { starts_by: u64::MAX, lasts_until: 0 };
/// Bounds the signature checks for one maker.
const CERTIFICATES_MAX: usize = 256;
/// The contents of the OID 2.23.133.8.1, `tcg-kp-EKCertificate`.
const ENDORSEMENT_PURPOSE: [u8; 5] = [0x67, 0x81, 0x05, 0x08, 0x01];

/// Checks that a bundle holds only roots, and CAs below those roots.
pub(super) fn check_maker(bundle: &[u8]) -> Result<(), String> {
    let certificates = parse_all(bundle).ok_or("a certificate is malformed")?;
    if certificates.len() > CERTIFICATES_MAX {
        return Err(format!("a maker has at most {CERTIFICATES_MAX} certificates"));
    }
    let (mut issuers, mut unchained): (Vec<_>, Vec<_>) =
        certificates.iter().partition(|it| it.is_root(Algorithms::All));
    if issuers.is_empty() {
        return Err("expected the maker's root certificate, and its intermediate CAs".to_owned());
    }
    while let Some(issuer) = issuers.pop() {
        let is_below =
            |it: &mut &Certificate<'_>| it.is_ca() && it.is_signed_by(issuer, Algorithms::All);
        issuers.extend(unchained.extract_if(.., is_below));
    }
    unchained.first().map_or(Ok(()), |stray| {
        let name = stray.common_names().next().unwrap_or_default();
        Err(format!("{name:?} is not a CA below one of these roots"))
    })
}

/// Checks a host's bundle, which starts with the key's certificate, against bundles that passed [`check_maker`].
pub(super) fn check_host(bundle: &[u8], makers: &[Certificate<'_>]) -> Result<(), String> {
    let certificates = parse_all(bundle).unwrap_or_default();
    let Some((certificate, intermediates)) = certificates.split_first() else {
        return Err(
            "the list has a [[tpm_maker]], so this must be the key's certificate".to_owned()
        );
    };
    let (_, parsed) =
        X509Certificate::from_der(certificate.der()).map_err(|error| error.to_string())?;
    let validator = PathValidator { anchors: makers, intermediates, algorithms: Algorithms::All };
    if validator.validate(certificate, AT_ANY_TIME).is_err() {
        let issuer = parsed.issuer().to_string();
        return Err(format!("no [[tpm_maker]] issued the certificate; its issuer is {issuer:?}"));
    }
    // A maker also certifies keys that are not confined to a TPM, such as those of its CAs.
    let is_for_endorsement = parsed.extended_key_usage().is_ok_and(|usage| {
        usage.is_none_or(|it| it.value.other.iter().any(|id| id.as_bytes() == ENDORSEMENT_PURPOSE))
    });
    if certificate.is_ca() || !is_for_endorsement {
        return Err("the certificate is not that of an endorsement key".to_owned());
    }
    Ok(())
}
