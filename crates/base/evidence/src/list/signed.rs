//! A list with the customer's signature.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_x509::{Algorithms, Certificate, PathValidator, Validity, parse_all};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::{AcceptList, ListError};

/// Bytes of an encoded [`SignedList`].
pub const SIGNED_LIST_BYTES_MAX: usize = 65_536;

const DOMAIN: &str = "casemate/signed-accept-list/v1";

/// A list, its signature and the signer's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedList {
    list: AcceptList,
    signature: Vec<u8>,
    /// Concatenated DER certificates, the signer's first.
    certificates: Vec<u8>,
}

impl SignedList {
    /// The label of the PEM block in which a file holds the encoded form.
    pub const PEM_LABEL: &str = "CASEMATE ACCEPT LIST";

    /// Attaches a signature on [`AcceptList::encode`], with the signer's certificate and then any intermediate CAs.
    ///
    /// # Errors
    /// [`ListError::BadSignature`], [`ListError::SignerNotPermitted`], or [`ListError::Invalid`] if it is too large.
    pub fn new(
        list: AcceptList,
        signature: Vec<u8>,
        certificates: &[Vec<u8>],
    ) -> Result<Self, ListError> {
        let signed = Self { list, signature, certificates: certificates.concat() };
        check_size(&signed.encode())?;
        signed.checked_certificates()?;
        Ok(signed)
    }

    /// Returns the list if a permitted signer under the trust anchor signed it, with a certificate valid at `now_seconds`.
    ///
    /// # Errors
    /// [`ListError::BadSignature`], [`ListError::SignerNotPermitted`] or [`ListError::UntrustedSigner`].
    pub fn verify(&self, trust_anchor: &[u8], now_seconds: u64) -> Result<&AcceptList, ListError> {
        let certificates = self.checked_certificates()?;
        let (signer, intermediates) = certificates.split_first().ok_or(CanonicalError::Value)?;
        let anchors = Certificate::parse(trust_anchor);
        let validator = PathValidator {
            anchors: anchors.as_slice(),
            intermediates,
            algorithms: Algorithms::All,
        };
        let validity = Validity::at(now_seconds);
        // A trust anchor that is an intermediate CA has no path to itself.
        let trusted = if signer.der() == trust_anchor {
            signer.check_validity(validity).map_err(Into::into)
        } else {
            validator.validate(signer, validity).map(drop)
        };
        trusted.map_err(|error| ListError::UntrustedSigner(error.to_string()))?;
        Ok(&self.list)
    }

    /// Returns the list without checking who signed it.
    #[must_use]
    pub const fn unverified(&self) -> &AcceptList {
        &self.list
    }

    /// Parses the certificates, and checks that the first one may sign lists and signed this one.
    fn checked_certificates(&self) -> Result<Vec<Certificate<'_>>, ListError> {
        let certificates = parse_all(&self.certificates).ok_or(CanonicalError::Value)?;
        let signer = certificates.first().ok_or(CanonicalError::Value)?;
        if !may_sign_lists(signer) {
            return Err(ListError::SignerNotPermitted);
        }
        if !signer.has_signed(&self.list.encode(), &self.signature, Algorithms::All) {
            return Err(ListError::BadSignature);
        }
        Ok(certificates)
    }

    /// Encodes the signed list.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(DOMAIN);
        writer
            .bytes(&self.list.encode())
            .bytes(&self.signature)
            .bytes(&self.certificates)
            .finish()
    }

    /// Decodes a signed list, without checking the signature.
    ///
    /// # Errors
    /// [`ListError::Malformed`] or [`ListError::Invalid`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ListError> {
        check_size(bytes)?;
        let mut reader = Reader::new(bytes, DOMAIN)?;
        let list = AcceptList::decode(reader.bytes()?)?;
        let (signature, certificates) = (reader.bytes()?.to_vec(), reader.bytes()?.to_vec());
        reader.finish()?;
        Ok(Self { list, signature, certificates })
    }
}

fn check_size(encoded: &[u8]) -> Result<(), ListError> {
    if encoded.len() > SIGNED_LIST_BYTES_MAX {
        let message = format!("the signed list exceeds {SIGNED_LIST_BYTES_MAX} bytes");
        return Err(ListError::Invalid(message));
    }
    Ok(())
}

/// Not every key under the trust anchor will do: the provider can read the key of a cluster under another custody.
fn may_sign_lists(signer: &Certificate<'_>) -> bool {
    let signs_code = X509Certificate::from_der(signer.der()).is_ok_and(|(_, parsed)| {
        parsed.extended_key_usage().ok().flatten().is_some_and(|usage| usage.value.code_signing)
    });
    !signer.names_a_cluster() && (signer.is_ca() || signs_code)
}
