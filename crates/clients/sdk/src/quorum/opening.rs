//! Opens a key that has a use quorum to programs that cannot carry tokens.

use casemate_protocol::messages::{Answer, Empty, KeyOpening, NumberedAsk, QuorumAsk};

use super::Quorum;
use crate::Object;
use crate::admin::AdminError;

/// A key that one user can use without tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Opening {
    /// The key's reference.
    pub key: u64,
    /// To whom it is open.
    pub user: String,
    /// The operations that are left, on all HSMs together.
    pub operations_left: u64,
    /// The minutes that are left, rounded up.
    pub minutes_left: u64,
}

impl Quorum<'_> {
    /// Lets `user` use a key for at most `operations` and `minutes`, through any interface.
    ///
    /// It needs a token that is bound to this call, which [`Self::attempt`] requests.
    ///
    /// # Errors
    /// [`Refusal::KeyOpeningInvalid`](crate::Refusal::KeyOpeningInvalid), or if the approval is missing.
    pub fn open_key(
        self,
        key: &Object,
        user: &str,
        operations: u64,
        minutes: u64,
    ) -> Result<(), AdminError> {
        let user = user.to_owned();
        let open = |key| NumberedAsk::OpenKey(KeyOpening { key, user, operations, minutes });
        Ok(self.0.call(key.to_wire().ask(open)).map(drop)?)
    }

    /// Ends every opening of a key. Needs no approval.
    ///
    /// # Errors
    /// If the caller is neither the key's owner nor a shared user.
    pub fn close_key(self, key: &Object) -> Result<(), AdminError> {
        Ok(self.0.call(key.to_wire().ask(NumberedAsk::CloseKey)).map(drop)?)
    }

    /// Lists the keys that are open to any user.
    ///
    /// # Errors
    /// Without a login.
    pub fn openings(self) -> Result<Vec<Opening>, AdminError> {
        let Answer::QuorumTokens(list) = self.call(QuorumAsk::ListTokens(Empty {}))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let decode = |KeyOpening { key, user, operations, minutes }| Opening {
            key,
            user,
            operations_left: operations,
            minutes_left: minutes,
        };
        Ok(list.openings.into_iter().map(decode).collect())
    }
}
