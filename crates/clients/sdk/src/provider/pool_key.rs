//! The pool key, with which a pool's hosts vouch for their daemons.
#![expect(clippy::missing_errors_doc, reason = "`ProviderError` covers them all")]

use casemate_crypto::{Hash, Secret, digest, ec, verify_spki};
use casemate_protocol::messages::Answer;
use casemate_protocol::messages::provider::{Health, PoolRequest};
use casemate_protocol::statements;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;

use super::{Authority, Connection, ProviderError, Result};

/// The file of a pool key.
pub struct PoolKey;

impl PoolKey {
    /// Generates a key, and returns its file's content.
    pub fn generate() -> Result<Secret> {
        let key = ec::PrivateKey::generate(ec::Curve::P256).and_then(|it| it.to_pkcs8());
        let key = key.map_err(|error| ProviderError::Credentials(error.to_string()))?;
        Ok(casemate_keyfile::to_pem("PRIVATE KEY", key.expose()))
    }

    /// Returns the SHA-256 of the public half of the key in a file with this content.
    pub fn fingerprint(content: &[u8]) -> Result<[u8; 32]> {
        let key = PrivatePkcs8KeyDer::from_pem_slice(content)
            .map_err(|_quotes_the_key| ProviderError::Credentials("this is no pool key".into()))?;
        Ok(digest::sha256(&[Authority::from_pkcs8(key.secret_pkcs8_der())?.public_key()]))
    }
}

/// Whether the pool key with this fingerprint has signed the keys in a daemon's report.
#[must_use]
pub fn is_pool_host(health: &Health, fingerprint: &[u8; 32]) -> bool {
    let Health { identity: Some(identity), pool_key, pool_signature, .. } = health else {
        return false;
    };
    let statement = statements::pool_host(identity);
    digest::sha256(&[pool_key]) == *fingerprint
        && verify_spki(pool_key, Hash::Sha256, &statement, pool_signature).is_ok()
}

impl Connection {
    /// Has a service cluster's HSM with a pool key approve the move from the escrow key `current`
    /// to its newest one. It refuses unless its cluster holds `current`.
    pub fn approve_escrow_successor(&mut self, current: &[u8]) -> Result<Vec<u8>> {
        let request =
            PoolRequest { approve_successor_of: current.into(), ..PoolRequest::default() };
        match self.ask(None, None, &request, false)? {
            Answer::Data(approval) => Ok(approval.data.into()),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }
}
