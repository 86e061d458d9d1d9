//! Builds a path from a certificate to a trust anchor.

use std::collections::VecDeque;

use x509_parser::extensions::{ParsedExtension, X509Extension};

use crate::certificate::{Certificate, Validity, ValidityError};
use crate::signature::Algorithms;

/// Untrusted certificates that one search accepts. This bounds its signature checks.
pub const CERTIFICATES_MAX: usize = 16;

/// Why there is no path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// No chain of CA signatures leads to a trust anchor.
    #[error("does not chain to a trust anchor")]
    Untrusted,
    /// There is a chain, but one of its certificates is outside its validity period.
    #[error(transparent)]
    Validity(#[from] ValidityError),
}

/// A verified path.
#[derive(Debug)]
pub struct Path<'a> {
    /// The subject, then each intermediate CA in order.
    pub chain: Vec<&'a Certificate<'a>>,
    /// The trust anchor at which it ends.
    pub anchor: &'a Certificate<'a>,
}

/// The inputs of path validation.
#[derive(Clone, Copy)]
pub struct PathValidator<'a> {
    /// Trusted names and keys. As in RFC 5280, their own validity is not checked.
    pub anchors: &'a [Certificate<'a>],
    /// Untrusted certificates, in any order.
    pub intermediates: &'a [Certificate<'a>],
    /// The accepted signature algorithms.
    pub algorithms: Algorithms,
}

impl<'a> PathValidator<'a> {
    /// Finds the shortest valid path.
    ///
    /// # Errors
    /// [`PathError`].
    pub fn validate(
        &self,
        subject: &'a Certificate<'a>,
        validity: Validity,
    ) -> Result<Path<'a>, PathError> {
        if self.intermediates.len() > CERTIFICATES_MAX {
            return Err(PathError::Untrusted);
        }
        // The second search only serves to report an expired intermediate as such.
        let path = self
            .search(subject, |issuer| issuer.check_validity(validity).is_ok())
            .or_else(|| self.search(subject, |_| true))
            .ok_or(PathError::Untrusted)?;
        path.chain.iter().try_for_each(|certificate| certificate.check_validity(validity))?;
        Ok(path)
    }

    /// Breadth first, visiting each certificate once.
    fn search(
        &self,
        subject: &'a Certificate<'a>,
        usable: impl Fn(&Certificate<'_>) -> bool,
    ) -> Option<Path<'a>> {
        let mut unvisited: Vec<_> =
            self.intermediates.iter().filter(|it| is_intermediate_ca(it) && usable(it)).collect();
        let mut queue = VecDeque::from([vec![subject]]);
        while let Some(chain) = queue.pop_front() {
            let (last, below) = chain.split_last()?;
            let issued = |issuer: &Certificate<'a>| {
                allows_depth(issuer, below.len()) && last.is_issued_by(issuer, self.algorithms)
            };
            if let Some(anchor) = self.anchors.iter().find(|anchor| issued(anchor)) {
                return Some(Path { chain, anchor });
            }
            for issuer in unvisited.extract_if(.., |issuer| issued(issuer)) {
                queue.push_back([chain.as_slice(), &[issuer]].concat());
            }
        }
        None
    }
}

/// Whether the path length constraint allows so many intermediates below a CA.
fn allows_depth(ca: &Certificate<'_>, intermediates: usize) -> bool {
    let constraints = ca.parsed.basic_constraints().ok().flatten();
    let limit = constraints.and_then(|constraints| constraints.value.path_len_constraint);
    limit.is_none_or(|limit| u32::try_from(intermediates).is_ok_and(|count| count <= limit))
}

/// A cluster certificate is never a CA, whatever it says: every HSM holds its key, even a removed one.
fn is_intermediate_ca(certificate: &Certificate<'_>) -> bool {
    let parsed = &certificate.parsed;
    parsed.is_ca()
        && parsed.extensions().iter().all(permits_issuing)
        && !certificate.names_a_cluster()
}

fn permits_issuing(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
        // A cluster id lies in no name space that a constraint could permit.
        ParsedExtension::NameConstraints(_) => false,
        ParsedExtension::BasicConstraints(_) | ParsedExtension::CertificatePolicies(_) => true,
        _ => !extension.critical,
    }
}
