//! Certificate bundles: concatenated DER on the wire, PEM in files.

use x509_parser::pem::Pem;

use super::error::AdminError;

pub(super) fn to_pem(mut bundle: &[u8]) -> Result<String, AdminError> {
    let mut certificates = Vec::new();
    while !bundle.is_empty() {
        let (rest, certificate) =
            x509_parser::parse_x509_certificate(bundle).or(Err(AdminError::UNEXPECTED))?;
        certificates.push(certificate.as_raw().to_vec());
        bundle = rest;
    }
    Ok(casemate_keyfile::certificates_to_pem(&certificates))
}

pub(super) fn from_pem(text: &str) -> Option<Vec<u8>> {
    let blocks = Pem::iter_from_buffer(text.as_bytes()).map(|pem| Some(pem.ok()?.contents));
    Some(blocks.collect::<Option<Vec<_>>>()?.concat())
}
