//! The client certificate that KMS presents to customers' clusters.

use casemate_sdk::ClientIdentity;
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};

use super::Installation;
use crate::site::error::{Result, invalid};
use crate::site::pki::DAEMON_VALIDITY;

impl Installation {
    /// Issues a certificate under `kms-client-root.crt` that names a custom key store. Its chain
    /// also leads to that root's predecessors, which customers may still have registered.
    pub fn kms_identity(&self, store_id: &str) -> Result<ClientIdentity> {
        let credentials = &*self.site.credentials;
        let root = &credentials.kms_client_root;
        let issued = root.issue(store_id, ExtendedKeyUsagePurpose::ClientAuth, DAEMON_VALIDITY)?;
        let chain = [&issued.certificate].into_iter().chain(&credentials.kms_client_links);
        let chain: Option<_> =
            chain.map(|it| casemate_x509::from_pem(it).map(Into::into)).collect();
        Ok(ClientIdentity {
            chain: chain.ok_or(rcgen::Error::CouldNotParseCertificate)?,
            key: KeyPair::from_pem(&issued.key)?.serialize_der().try_into().map_err(invalid)?,
        })
    }
}
