//! Sorts certificates into chains. Whether a chain is trusted is for its receiver to decide.

use x509_parser::certificate::X509Certificate;

/// More issuers than any real hierarchy has.
const DEPTH_MAX: usize = 16;

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// Whether a DER certificate names itself as its issuer, as a root CA does.
#[must_use]
pub fn is_self_issued(der: &[u8]) -> bool {
    parse(der).is_some_and(|certificate| certificate.issuer() == certificate.subject())
}

/// A certificate with those of its issuers that could be found. All are DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The leaf, followed by the intermediate CAs in order.
    pub certificates: Vec<Vec<u8>>,
    /// The root CA above them.
    pub root: Option<Vec<u8>>,
}

impl Chain {
    /// Follows the issuers of `leaf` through `pool`.
    #[must_use]
    pub fn build(leaf: &[u8], pool: &[Vec<u8>]) -> Self {
        let mut chain = Self { certificates: vec![leaf.to_vec()], root: None };
        while chain.root.is_none()
            && let Some(issuer) = chain.next_issuer(pool)
        {
            if is_self_issued(issuer) {
                chain.root = Some(issuer.clone());
            } else {
                chain.certificates.push(issuer.clone());
            }
        }
        chain
    }

    /// The leaf, followed by all of its issuers.
    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        self.certificates.iter().chain(&self.root).map(Vec::as_slice)
    }

    fn next_issuer<'a>(&self, pool: &'a [Vec<u8>]) -> Option<&'a Vec<u8>> {
        let last =
            parse(self.certificates.last()?).filter(|_| self.certificates.len() < DEPTH_MAX)?;
        let unused = pool.iter().filter(|der| !self.certificates.contains(der));
        let named = unused
            .filter_map(|der| Some((der, parse(der)?)))
            .filter(|(_, issuer)| issuer.subject() == last.issuer());
        // A renewed CA has the name of its predecessor.
        let rank = |issuer: &X509Certificate<'_>| {
            (last.verify_signature(Some(issuer.public_key())).is_ok(), issuer.validity().not_after)
        };
        named.max_by_key(|(_, issuer)| rank(issuer)).map(|(der, _)| der)
    }
}

/// The certificates that issued no other one in `all`. Roots count only if there is nothing else.
pub(crate) fn leaves(all: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let issued: Vec<_> = all
        .iter()
        .filter(|der| !is_self_issued(der))
        .filter_map(|der| Some((der, parse(der)?)))
        .collect();
    if issued.is_empty() {
        return all.to_vec();
    }
    let leaves = issued
        .iter()
        .filter(|(_, one)| issued.iter().all(|(_, other)| other.issuer() != one.subject()));
    leaves.map(|(der, _)| (*der).clone()).collect()
}
