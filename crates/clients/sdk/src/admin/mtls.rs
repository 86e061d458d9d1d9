//! The cluster's policy for client certificates.

use casemate_protocol::messages::{Answer, Ask, ChangeMtls, Empty, MtlsChange};

use super::connection::Admin;
use super::error::AdminError;

/// The CAs that may issue client certificates, and whether clients need one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MtlsPolicy {
    /// In order of registration.
    pub trust_anchors: Vec<TrustAnchor>,
    /// Whether connections without a trusted certificate are refused.
    pub enforced: bool,
}

/// One or more CA certificates that are registered and removed together.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TrustAnchor {
    /// Identifies the anchor in the cluster.
    pub reference: u64,
    /// The certificates, in PEM.
    pub certificates: String,
}

impl Admin {
    /// Returns the policy. Needs no login.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn mtls_policy(&self) -> Result<MtlsPolicy, AdminError> {
        self.call_for_policy(Ask::MtlsPolicy(Empty {}))
    }

    /// Registers CA certificates (DER) as one trust anchor.
    ///
    /// # Errors
    /// If the caller is not an admin, a certificate is not a CA, or two anchors exist already.
    pub fn register_trust_anchor(
        &self,
        certificates: &[Vec<u8>],
    ) -> Result<TrustAnchor, AdminError> {
        let mut policy = self.change_mtls(MtlsChange::Register(certificates.concat()))?;
        policy.trust_anchors.pop().ok_or(AdminError::UNEXPECTED)
    }

    /// Removes a trust anchor, which closes the connections that depend on it.
    ///
    /// # Errors
    /// If the caller is not an admin, or it is the last anchor and mTLS is enforced.
    pub fn deregister_trust_anchor(&self, reference: u64) -> Result<(), AdminError> {
        self.change_mtls(MtlsChange::Deregister(reference)).map(drop)
    }

    /// Requires a trusted certificate of every client, or makes it optional again.
    ///
    /// # Errors
    /// If the caller is not the user `admin`, or would be locked out.
    pub fn set_mtls_enforcement(&self, enforced: bool) -> Result<(), AdminError> {
        self.change_mtls(MtlsChange::Enforce(enforced)).map(drop)
    }

    fn change_mtls(&self, change: MtlsChange) -> Result<MtlsPolicy, AdminError> {
        self.call_for_policy(Ask::ChangeMtls(ChangeMtls { change: Some(change) }))
    }

    fn call_for_policy(&self, ask: Ask) -> Result<MtlsPolicy, AdminError> {
        let Answer::MtlsPolicy(policy) = self.call(ask)? else {
            return Err(AdminError::UNEXPECTED);
        };
        let anchors = policy.trust_anchors.iter().map(|anchor| {
            let certificates = super::bundle::to_pem(&anchor.certificates)?;
            Ok(TrustAnchor { reference: anchor.reference, certificates })
        });
        let trust_anchors = anchors.collect::<Result<_, AdminError>>()?;
        Ok(MtlsPolicy { trust_anchors, enforced: policy.enforced })
    }
}
