//! Attaches signed quorum tokens to the calls of one thread.

use casemate_protocol::Role;
use casemate_protocol::messages::{
    Answer, Approval, Ask, LoginChallenge, QuorumAsk, QuorumRequest, TokenRequest,
};

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Sends `approvals` with every call that this thread makes in `work`. If an HSM refused one for
    /// lack of approval, also returns the token that would allow exactly that call.
    pub fn with_approvals<T>(
        &self,
        approvals: Vec<Approval>,
        work: impl FnOnce() -> T,
    ) -> (T, Option<TokenRequest>) {
        self.scopes.with(approvals, work)
    }

    /// Returns the statement that a user's second factor must sign for a login of this client.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn login_challenge(&self, user: &str, role: Role) -> Result<Vec<u8>, ClientError> {
        let (user, client) = (user.to_owned(), self.instance.to_vec());
        let ask = QuorumAsk::LoginChallenge(LoginChallenge { user, role: role.number(), client });
        match self.call(Ask::Quorum(QuorumRequest { ask: Some(ask) }))? {
            Answer::Statement(statement) => Ok(statement),
            _ => Err(ClientError::Unexpected),
        }
    }
}

/// Any HSM can answer such a request. With approvals it is a write, because it may use a token up.
pub(super) const fn uses_key(ask: &Ask) -> bool {
    matches!(
        ask,
        Ask::Sign(_)
            | Ask::Verify(_)
            | Ask::Encrypt(_)
            | Ask::Decrypt(_)
            | Ask::WrapKey(_)
            | Ask::UnwrapKey(_)
            | Ask::DeriveKey(_)
            | Ask::Decapsulate(_)
            | Ask::DiscardObject(_)
    )
}
