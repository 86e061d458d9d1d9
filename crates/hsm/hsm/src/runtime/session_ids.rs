//! The ids of new session objects.
//!
//! Each login gets consecutive ids from a random start, so that one floor covers all the objects that it has destroyed
//! in a row ([`crate::state::objects::session_floors`]).

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use casemate_protocol::identity::{LogInId, ObjectId};

/// Beyond this many logins, all start again. That costs each of them only one more floor.
const LOG_INS_MAX: usize = 65_536;

/// The last id that each login has got from this HSM.
#[derive(Default)]
pub(crate) struct SessionIds(Mutex<BTreeMap<LogInId, u128>>);

impl SessionIds {
    /// Returns the login's next id, or else starts its sequence at `random`.
    pub(crate) fn next(&self, log_in: LogInId, random: ObjectId) -> ObjectId {
        let mut last_ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last_ids.len() >= LOG_INS_MAX {
            last_ids.clear();
        }

        let last = last_ids.entry(log_in).and_modify(|last| *last = last.wrapping_add(1));
        let id = last.or_insert_with(|| u128::from_be_bytes(*random.as_bytes()));
        ObjectId::from_bytes(id.to_be_bytes())
    }
}
