//! The customer's signature, which authorizes what neither an admin nor the provider may do alone.

use std::time::Duration;

use casemate_keyfile::{Identity, PrivateKey, certificates_to_pem};
use casemate_protocol::identity::{ClusterId, Incarnation};
use casemate_protocol::messages::{CustomersWord, Status};

use super::error::AdminError;
use super::status::cluster_id;
use super::timestamp::{now_of, rfc3339};

/// An authorization is submitted at once, and what it allows takes minutes.
pub(super) const VALIDITY: Duration = Duration::from_secs(3_600);

/// The key of the customer's CA, or of a certificate that chains to it.
pub struct CustomerKey {
    key: PrivateKey,
    chain: String,
}

impl From<Identity> for CustomerKey {
    fn from(identity: Identity) -> Self {
        Self { chain: certificates_to_pem(&identity.chain), key: identity.key }
    }
}

impl CustomerKey {
    /// The signer's certificate followed by its issuers, in PEM.
    pub(super) fn certificate(&self) -> &str {
        &self.chain
    }

    pub(super) fn sign(&self, statement: &[u8]) -> Result<Vec<u8>, AdminError> {
        let signature = self.key.sign(statement);
        signature.map_err(|error| {
            AdminError::Invalid(format!("cannot sign with the customer key: {error}"))
        })
    }

    /// Signs a statement that is bound to this incarnation of the cluster and to an expiry time.
    pub(super) fn authorize(
        &self,
        status: &Status,
        validity: Duration,
        statement: impl FnOnce(ClusterId, Incarnation, u64) -> Vec<u8>,
    ) -> Result<CustomersWord, AdminError> {
        let incarnation =
            status.incarnation.as_slice().try_into().or(Err(AdminError::UNEXPECTED))?;
        let ends = now_of(status).saturating_add(validity).as_secs();
        if ends <= status.time_ms / 1_000 {
            return Err(AdminError::Conflict(format!(
                "the cluster's time, {}, is more than a day ahead of this machine's, so it would reject the customer's signature as expired: \
                 check this machine's clock; if the HSMs' clocks were fast, wait until the cluster's time has fallen back",
                rfc3339(status.time_ms)
            )));
        }
        let signature = self.sign(&statement(cluster_id(&status.cluster)?, incarnation, ends))?;
        Ok(CustomersWord { ends, signature, certificate: self.chain.clone() })
    }
}
