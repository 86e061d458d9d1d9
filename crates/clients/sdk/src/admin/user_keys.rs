//! Registers and removes users' second factors and approval keys.

use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, ChangeUserKeys, QuorumAsk};

use super::connection::Admin;
use super::error::AdminError;
use super::users::{User, decode};
use crate::quorum::{Quorum, Token};

/// What happens to a registered key.
#[derive(Clone, Copy, Debug, Default)]
pub enum KeyChange<'a> {
    /// It stays.
    #[default]
    Keep,
    /// This public key (a DER `SubjectPublicKeyInfo`) replaces it.
    Register(&'a [u8]),
    /// It is removed.
    Remove,
}

/// Changes of one user, which take effect together or not at all.
#[derive(Clone, Copy, Default)]
pub struct UserKeysChange<'a> {
    /// The second factor. Registering one revokes the user's logins.
    pub mfa: KeyChange<'a>,
    /// The key that verifies the user's approvals.
    pub quorum: KeyChange<'a>,
    /// The caller's registration token, signed by the key that is registered.
    pub proof: Option<&'a Token>,
    /// A new password.
    pub password: Option<&'a str>,
}

impl KeyChange<'_> {
    fn to_wire(self) -> Option<Vec<u8>> {
        match self {
            Self::Keep => None,
            Self::Register(spki) => Some(spki.to_vec()),
            Self::Remove => Some(Vec::new()),
        }
    }
}

impl Admin {
    /// Returns the operations on quorum tokens and values.
    #[must_use]
    pub fn quorum(&self) -> Quorum<'_> {
        Quorum(&self.client)
    }

    /// Like [`Client::with_approval`](crate::Client::with_approval).
    pub fn with_approval<T>(&self, tokens: &[Token], work: impl FnOnce() -> T) -> T {
        self.quorum().attempt(tokens, work).0
    }

    /// Changes the caller's keys or, as an admin, another user's.
    ///
    /// # Errors
    /// If the proof is invalid, another approver has the key, or too few approvers would remain.
    pub fn change_user_keys(
        &self,
        name: &str,
        role: Role,
        change: UserKeysChange<'_>,
    ) -> Result<User, AdminError> {
        if change.password == Some("") {
            return Err(
                casemate_client::ClientError::Refused(crate::Refusal::PasswordLength).into()
            );
        }
        let request = ChangeUserKeys {
            user: name.to_owned(),
            role: role.number(),
            mfa: change.mfa.to_wire(),
            quorum: change.quorum.to_wire(),
            proof: change.proof.map(Token::to_wire),
            password: change.password.unwrap_or_default().to_owned(),
            present: self.own_password(name, role),
        };
        match self.quorum().call(QuorumAsk::ChangeUserKeys(Box::new(request)))? {
            Answer::User(user) => Ok(decode(user)),
            _ => Err(AdminError::UNEXPECTED),
        }
    }
}
