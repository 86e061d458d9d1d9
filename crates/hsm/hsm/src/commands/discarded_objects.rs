//! The command that revokes a batch of destroyed session objects ([`crate::handlers::deferred_revocations`]).
//!
//! It has no author, because one batch serves many logins. The proposer has checked that each login owned its object.
//! Applying it twice changes nothing.

use casemate_protocol::Error;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{LogInId, ObjectId};
use casemate_protocol::messages::{Answer, Empty};

use super::author::Author;
use super::objects::raise_session_floor;
use crate::limits;
use crate::state::State;
use crate::state::objects::session_floors::DESTROYED;

/// How many new floors share one removal of obsolete floors, which is enough for the removals to keep up.
const FLOORS_PER_REMOVAL: usize = 32;

/// A session object, with its login.
pub(crate) type SessionObjectId = (LogInId, ObjectId);

/// Session objects that clients have destroyed.
pub(crate) struct DiscardedObjects(pub(crate) Vec<SessionObjectId>);

impl DiscardedObjects {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u32(u32::try_from(self.0.len()).unwrap_or(u32::MAX));
        for (log_in, object) in &self.0 {
            writer.fixed(log_in.as_bytes()).fixed(object.as_bytes());
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let mut objects = Vec::new();
        for _ in 0..reader.u32()? {
            let log_in = LogInId::from_bytes(reader.fixed()?);
            objects.push((log_in, ObjectId::from_bytes(reader.fixed()?)));
        }
        Ok(Self(objects))
    }

    /// Revokes the objects.
    ///
    /// # Errors
    /// [`Error::Internal`] for a batch that no correct HSM would send.
    pub(crate) fn apply(self, state: &mut State, author: Option<&Author>) -> Result<Answer, Error> {
        if author.is_some() || self.0.len() > limits::DISCARDED_OBJECTS_AT_ONCE {
            return Err(Error::Internal);
        }

        for objects in self.0.chunks(FLOORS_PER_REMOVAL) {
            for &object in objects {
                if !state.has_revoked(object) {
                    raise_session_floor(state, object, DESTROYED);
                }
            }
            state.forget_log_ins();
        }
        Ok(Answer::Done(Empty {}))
    }
}

impl State {
    /// Whether a session object was destroyed, or has ended with its login.
    pub(crate) fn has_revoked(&self, (log_in, object): SessionObjectId) -> bool {
        self.is_revoked(log_in) || self.objects.session_floors.of(log_in, object) == DESTROYED
    }
}
