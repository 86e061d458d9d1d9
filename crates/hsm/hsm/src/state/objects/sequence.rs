//! The ids of session objects, from feature level 8: 80 random bits, 16 zero bits, and a counter of 32 bits.
//!
//! Ids with the same random bits form a *sequence*, which one HSM gives to one login's objects of one kind
//! ([`crate::runtime::session_ids`]). Every id between two known ids of a sequence has therefore been given out, so
//! revoking it cannot affect a later object.

use std::ops::RangeInclusive;

use casemate_protocol::identity::{LogInId, ObjectId};
use immutable_chunkmap::map::MapM;
use immutable_chunkmap::set::SetM;

const COUNTER: u128 = 0x0000_ffff_ffff;
const ZEROS: u128 = 0xffff_0000_0000;

pub(super) const fn number(object: ObjectId) -> u128 {
    u128::from_be_bytes(*object.as_bytes())
}

pub(super) const fn id(number: u128) -> ObjectId {
    ObjectId::from_bytes(number.to_be_bytes())
}

/// A sequence of ids, named by its first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(u128);

impl Sequence {
    /// Returns the first id of a new sequence.
    pub(crate) const fn start(random: ObjectId) -> ObjectId {
        id(number(random) & !(ZEROS | COUNTER))
    }

    /// Returns the id that follows `object`, unless its sequence is used up.
    pub(crate) fn after(object: ObjectId) -> Option<ObjectId> {
        let next = id(number(object).checked_add(1)?);
        Self::of(next).map(|_| next)
    }

    /// Returns an object's sequence. An object from before level 8 has a random id, and so no sequence.
    pub(super) fn of(object: ObjectId) -> Option<Self> {
        (number(object) & ZEROS == 0).then_some(Self(number(object) & !COUNTER))
    }

    /// Returns the keys of a login's objects in this sequence.
    pub(super) const fn keys(self, log_in: LogInId) -> RangeInclusive<(LogInId, ObjectId)> {
        (log_in, id(self.0))..=(log_in, id(self.0 | COUNTER))
    }
}

/// How many floors each sequence of each login has.
#[derive(Clone, Default)]
pub(super) struct FloorCounts {
    counts: MapM<(LogInId, Sequence), u64>,
    by_count: SetM<(LogInId, u64, Sequence)>,
}

impl FloorCounts {
    /// Adds `change` to the count of an object's sequence.
    pub(super) fn add(&mut self, (log_in, object): (LogInId, ObjectId), change: i64) {
        let Some(sequence) = Sequence::of(object) else { return };
        let before = self.counts.remove_cow(&(log_in, sequence)).unwrap_or(0);
        self.by_count.remove_cow(&(log_in, before, sequence));

        let count = before.saturating_add_signed(change);
        if count > 0 {
            self.counts.insert_cow((log_in, sequence), count);
            self.by_count.insert_cow((log_in, count, sequence));
        }
    }

    /// Returns the sequence of a login that has the most floors.
    pub(super) fn largest(&self, log_in: LogInId) -> Option<Sequence> {
        let all = (log_in, 0, Sequence(0))..=(log_in, u64::MAX, Sequence(u128::MAX));
        self.by_count.range(all).next_back().map(|&(_, _, sequence)| sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_ends_before_it_reaches_another() {
        let first = Sequence::start(id(u128::MAX));
        let last = id(number(first) | COUNTER);
        assert!(Sequence::after(first).and_then(Sequence::of) == Sequence::of(last));
        assert!(Sequence::of(first).is_some() && Sequence::after(last).is_none());
    }
}
