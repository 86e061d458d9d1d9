//! A quorum token and the signatures collected for it.

use casemate_crypto::{Hash, container, digest, ed25519};
use casemate_protocol::Role;
use casemate_protocol::messages::{Approval, ApproverSignature};
use casemate_protocol::quorum::{Service, Statement};

use crate::admin::AdminError;

/// A token for an approval, a key registration or a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub(super) approval: Approval,
    statement: Statement,
}

impl Token {
    pub(super) fn unsigned(bytes: Vec<u8>) -> Option<Self> {
        let statement = Statement::decode(&bytes).ok()?;
        Some(Self { approval: Approval { statement: bytes, signatures: Vec::new() }, statement })
    }

    /// What the token says, decoded from the bytes that are signed.
    #[must_use]
    pub const fn statement(&self) -> &Statement {
        &self.statement
    }

    /// The 32 bytes to sign: the digest for RSA PKCS#1 v1.5 and ECDSA, the message for Ed25519.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        digest::sha256(&[&self.approval.statement])
    }

    /// Whether approvers sign it. A registration or login token has one signature, by its own user.
    #[must_use]
    pub const fn is_approval(&self) -> bool {
        !matches!(self.statement.service, Service::Registration | Service::Login)
    }

    /// The names on its signatures, which only an HSM verifies.
    pub fn signers(&self) -> impl Iterator<Item = &str> {
        self.approval.signatures.iter().map(|signature| signature.user.as_str())
    }

    /// Adds a signature that was made elsewhere, in place of an earlier one by the same user.
    pub fn add_signature(&mut self, user: &str, signature: Vec<u8>) {
        let role = if self.statement.service.is_per_key() { Role::CryptoUser } else { Role::Admin };
        let user = if self.is_approval() { user.to_ascii_lowercase() } else { String::new() };
        self.approval.signatures.retain(|earlier| earlier.user != user);
        self.approval.signatures.push(ApproverSignature { user, role: role.number(), signature });
    }

    /// Signs the token as `user`, with an RSA, ECDSA or Ed25519 private key in PKCS#8.
    ///
    /// # Errors
    /// For any other key.
    pub fn sign(&mut self, user: &str, pkcs8: &[u8]) -> Result<(), AdminError> {
        let is_ed25519 = ed25519::PrivateKey::from_pkcs8(pkcs8).is_ok();
        let message = if is_ed25519 { &self.digest()[..] } else { &self.approval.statement };
        let signature = container::sign(pkcs8, Hash::Sha256, message)?;
        self.add_signature(user, signature);
        Ok(())
    }

    pub(crate) fn to_wire(&self) -> Approval {
        self.approval.clone()
    }
}
