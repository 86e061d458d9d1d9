//! The ids of new session objects.
//!
//! A login's objects of one kind get consecutive ids, so that one floor covers all that it has destroyed in a row
//! ([`crate::state::objects::session_floors`]). A program tends to treat a kind alike: it destroys each message's key,
//! but keeps its wrapping key and abandons its public keys. In a single sequence, those would separate the ranges.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use casemate_protocol::identity::{LogInId, ObjectId};
use casemate_protocol::{KeyType, ObjectClass};

use crate::state::objects::object::Header;
use crate::state::objects::sequence::Sequence;

/// Beyond this many sequences, all start again. That costs each of them only one more floor.
const SEQUENCES_MAX: usize = 65_536;

/// An object's class, key type, size and flags.
type Kind = (ObjectClass, Option<KeyType>, u64, u32);

/// The last id that each login has got from this HSM for each kind of object.
#[derive(Default)]
pub(crate) struct SessionIds(Mutex<BTreeMap<(LogInId, Kind), ObjectId>>);

impl SessionIds {
    /// Returns the next id for a new object. A new sequence starts at the random id in `header`.
    pub(crate) fn next(&self, log_in: LogInId, header: &Header) -> ObjectId {
        let mut last_ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last_ids.len() >= SEQUENCES_MAX {
            last_ids.clear();
        }

        let kind = (header.class, header.key_type, header.size, header.flags.word());
        let start = Sequence::start(header.id);
        let last = last_ids.entry((log_in, kind));
        *last.and_modify(|last| *last = Sequence::after(*last).unwrap_or(start)).or_insert(start)
    }
}
