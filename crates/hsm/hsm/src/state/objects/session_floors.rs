//! Revocation of session objects: a *floor* is the lowest generation of an object that is still valid.
//!
//! A session object is a sealed blob in the client, so someone may have kept a copy from before it was restricted or
//! destroyed. Invariant: once a floor is raised, older blobs are rejected for the rest of their login.
//! Every lookup compares the blob's generation with the floor, and a login's floors outlast its tickets:
//! they are kept for [`crate::limits::REVOCATION_MS`] after the last raise or ticket renewal, and then while the login
//! can continue ([`crate::state::login::idle`]).
//!
//! A program may destroy a key for each message, so one floor covers a range of destroyed objects with consecutive ids
//! ([`super::sequence`]).
//!
//! Floors are bounded by [`crate::limits::SESSION_FLOORS_MAX`] and [`crate::limits::SESSION_FLOORS_TOTAL_MAX`]. Room is
//! made by revoking more, never less: the first two floors of the sequence with the most become one range, which
//! destroys the objects between them. Those are the oldest of their kind, and usually abandoned. Refusing new objects
//! instead would stop a Java program, which need not destroy its keys.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{Generation, LogInId, ObjectId};
use immutable_chunkmap::map::MapM;
use immutable_chunkmap::set::SetM;

use super::sequence::{FloorCounts, Sequence, id, number};
use crate::entropy::Time;

/// The floor of a destroyed session object, which no generation reaches.
pub(crate) const DESTROYED: Generation = Generation(u64::MAX);

#[derive(Clone, Copy)]
struct Floor {
    generation: Generation,
    /// How many of the following ids the floor covers too. Only a floor of [`DESTROYED`] covers any.
    following: u64,
    /// A sequence number, for evicting the oldest.
    order: u64,
}

#[derive(Clone, Copy)]
struct LogInFloors {
    count: u64,
    until: Time,
}

/// The floors of all logins.
#[derive(Clone, Default)]
pub(crate) struct SessionFloors {
    floors: MapM<(LogInId, ObjectId), Floor>,
    by_order: SetM<(LogInId, u64, ObjectId)>,
    sequences: FloorCounts,
    log_ins: MapM<LogInId, LogInFloors>,
    by_count: SetM<(u64, LogInId)>,
    ends: SetM<(Time, LogInId)>,
    last_order: u64,
}

/// The floors that one command may expire, so that the end of a login with many does not stall `apply`.
const FORGOTTEN_AT_ONCE: usize = 64;

impl SessionFloors {
    /// Returns the lowest generation of an object that is still valid.
    pub(crate) fn of(&self, log_in: LogInId, object: ObjectId) -> Generation {
        self.covering(log_in, object)
            .map_or_else(Generation::default, |(_, floor)| floor.generation)
    }

    /// Returns the floor that covers an object, with the first id that it covers.
    fn covering(&self, log_in: LogInId, object: ObjectId) -> Option<(ObjectId, Floor)> {
        let mut up_to_object = self.floors.range((log_in, id(0))..=(log_in, object));
        let (&(_, first), &floor) = up_to_object.next_back()?;
        let distance = number(object).saturating_sub(number(first));
        (distance <= floor.following.into()).then_some((first, floor))
    }

    /// Raises an object's floor. No ticket of the login is valid after `until`.
    pub(crate) fn raise(
        &mut self,
        (log_in, object): (LogInId, ObjectId),
        floor: Generation,
        until: Time,
    ) {
        let (first, before) = self.covering(log_in, object).unzip();
        let generation = before.map_or(floor, |before| floor.max(before.generation));
        let following = before.map_or(0, |before| before.following);
        self.put_newest((log_in, first.unwrap_or(object)), generation, following);
        self.keep_until(log_in, until);
    }

    /// Raises an object's floor to [`DESTROYED`], and joins it with the destroyed objects before and after it.
    pub(crate) fn destroy(&mut self, (log_in, object): (LogInId, ObjectId), until: Time) {
        let destroyed_at = |number: Option<u128>| {
            self.covering(log_in, id(number?)).filter(|(_, floor)| floor.generation == DESTROYED)
        };
        if destroyed_at(Some(number(object))).is_some() {
            return self.keep_until(log_in, until);
        }

        let before = destroyed_at(number(object).checked_sub(1));
        let after = destroyed_at(number(object).checked_add(1));
        let first = before.map_or(object, |(first, _)| first);
        let neighbors = before.iter().chain(&after);
        let following = neighbors.map(|(_, floor)| floor.following.saturating_add(1)).sum();

        // The range is added first, because a login is forgotten with its last floor.
        self.put_newest((log_in, first), DESTROYED, following);
        for covered in [before.map(|_| object), after.map(|(next, _)| next)].into_iter().flatten() {
            self.remove((log_in, covered));
        }
        self.keep_until(log_in, until);
    }

    fn put_newest(&mut self, key: (LogInId, ObjectId), generation: Generation, following: u64) {
        self.last_order = self.last_order.saturating_add(1);
        self.put(key, Floor { generation, following, order: self.last_order });
    }

    /// Returns the login that must give up a floor, after `log_in` has gained one. Beyond the total, that is the
    /// login with the most, so that a flood harms its own login first.
    pub(crate) fn beyond_limits(
        &self,
        log_in: LogInId,
        (each_max, total_max): (u64, usize),
    ) -> Option<LogInId> {
        if self.log_ins.get(&log_in)?.count > each_max {
            return Some(log_in);
        }
        let &(_, most) = self.by_count.into_iter().next_back()?;
        (self.floors.len() > total_max).then_some(most)
    }

    /// Frees one floor of a login. Returns `false` if that is possible only by ending the login.
    #[must_use]
    pub(crate) fn make_room(&mut self, log_in: LogInId) -> bool {
        // Objects from before level 8 cannot form ranges. They keep their release's rule, because a rolling upgrade
        // must not end a login that has reached the limit under that rule.
        let has_ended = self.log_ins.get(&log_in).is_some_and(|kept| kept.until == Time(0));
        let may_go = |object: &ObjectId| has_ended || Sequence::of(*object).is_none();
        let obsolete = self.oldest_first(log_in).take(FORGOTTEN_AT_ONCE).find(may_go);
        if let Some(object) = obsolete {
            self.remove((log_in, object));
            return true;
        }

        let Some([(first, _), (second, floor)]) = self.first_two_of_largest(log_in) else {
            return false;
        };
        let distance = number(second).saturating_sub(number(first));
        let following = u64::try_from(distance).unwrap_or(u64::MAX).saturating_add(floor.following);
        self.put_newest((log_in, first), DESTROYED, following);
        self.remove((log_in, second));
        true
    }

    fn first_two_of_largest(&self, log_in: LogInId) -> Option<[(ObjectId, Floor); 2]> {
        let floors = self.floors.range(self.sequences.largest(log_in)?.keys(log_in));
        let mut floors = floors.map(|(&(_, object), &floor)| (object, floor));
        Some([floors.next()?, floors.next()?])
    }

    fn put(&mut self, (log_in, object): (LogInId, ObjectId), floor: Floor) {
        self.by_order.insert_cow((log_in, floor.order, object));
        let before = self.floors.insert_cow((log_in, object), floor);
        if let Some(before) = before {
            self.by_order.remove_cow(&(log_in, before.order, object));
            return;
        }

        self.sequences.add((log_in, object), 1);
        let kept = self.log_ins.get(&log_in).copied();
        let kept = kept.unwrap_or(LogInFloors { count: 0, until: Time(0) });
        if kept.count == 0 {
            self.ends.insert_cow((kept.until, log_in));
        }
        self.count(log_in, kept, kept.count.saturating_add(1));
    }

    /// Sets a login's number of floors in every index, and forgets a login that has none left.
    fn count(&mut self, log_in: LogInId, kept: LogInFloors, count: u64) {
        self.by_count.remove_cow(&(kept.count, log_in));
        if count == 0 {
            self.log_ins.remove_cow(&log_in);
            self.ends.remove_cow(&(kept.until, log_in));
        } else {
            self.log_ins.insert_cow(log_in, LogInFloors { count, ..kept });
            self.by_count.insert_cow((count, log_in));
        }
    }

    pub(crate) fn has(&self, log_in: LogInId) -> bool {
        self.log_ins.get(&log_in).is_some()
    }

    /// Extends the retention of a login's floors, if it has any.
    pub(crate) fn keep_until(&mut self, log_in: LogInId, until: Time) {
        let Some(kept) = self.log_ins.get(&log_in).copied() else { return };
        if until > kept.until {
            self.set_end(log_in, kept, until);
        }
    }

    /// Schedules a login's floors for removal, a few with each command.
    pub(crate) fn log_in_ended(&mut self, log_in: LogInId) {
        if let Some(kept) = self.log_ins.get(&log_in).copied() {
            self.set_end(log_in, kept, Time(0));
        }
    }

    fn set_end(&mut self, log_in: LogInId, kept: LogInFloors, until: Time) {
        self.ends.remove_cow(&(kept.until, log_in));
        self.ends.insert_cow((until, log_in));
        self.log_ins.insert_cow(log_in, LogInFloors { until, ..kept });
    }

    /// Removes a bounded number of floors of logins that expired before `now`.
    pub(crate) fn forget(&mut self, now: Time) {
        for _ in 0..FORGOTTEN_AT_ONCE {
            let first = self.ends.into_iter().next().copied();
            let Some((_, log_in)) = first.filter(|(until, _)| *until < now) else { break };
            self.forget_oldest(log_in);
        }
    }

    /// Returns the logins that expired before `now`, except the most recent ones that fit into the given numbers of
    /// logins and floors.
    pub(crate) fn surplus_idle(
        &self,
        now: Time,
        (log_ins_max, floors_max): (usize, u64),
    ) -> impl Iterator<Item = LogInId> {
        let idle = self.ends.into_iter().rev().skip_while(move |(until, _)| *until >= now);
        let mut floors = 0_u64;
        let not_ended = idle.take_while(|(until, _)| *until > Time(0));
        not_ended.enumerate().filter_map(move |(newer, (_, log_in))| {
            floors = floors.saturating_add(self.log_ins.get(log_in)?.count);
            (newer >= log_ins_max || floors > floors_max).then_some(*log_in)
        })
    }

    fn oldest_first(&self, log_in: LogInId) -> impl Iterator<Item = ObjectId> {
        let all = (log_in, 0, id(0))..=(log_in, u64::MAX, id(u128::MAX));
        self.by_order.range(all).map(|&(_, _, object)| object)
    }

    /// Removes a login's oldest floor, which makes the blobs below it valid again unless the login ends.
    pub(crate) fn forget_oldest(&mut self, log_in: LogInId) {
        let oldest = self.oldest_first(log_in).next();
        if let Some(object) = oldest {
            self.remove((log_in, object));
        }
    }

    fn remove(&mut self, (log_in, object): (LogInId, ObjectId)) {
        let Some(floor) = self.floors.remove_cow(&(log_in, object)) else { return };
        self.by_order.remove_cow(&(log_in, floor.order, object));
        self.sequences.add((log_in, object), -1);
        let Some(kept) = self.log_ins.get(&log_in).copied() else { return };
        self.count(log_in, kept, kept.count.saturating_sub(1));
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        let count = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
        writer.u64(self.last_order).u64(count(self.log_ins.len()));
        for (log_in, kept) in &self.log_ins {
            writer.fixed(log_in.as_bytes()).u64(kept.until.0);
        }

        writer.u64(count(self.floors.len()));
        for ((log_in, object), floor) in &self.floors {
            writer.fixed(log_in.as_bytes()).fixed(object.as_bytes());
            writer.u64(floor.generation.0).u64(floor.order);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let mut floors = Self { last_order: reader.u64()?, ..Self::default() };
        let log_ins = (0..reader.u64()?)
            .map(|_| Ok((LogInId::from_bytes(reader.fixed()?), Time(reader.u64()?))))
            .collect::<Result<Vec<_>, CanonicalError>>()?;

        for _ in 0..reader.u64()? {
            let log_in = LogInId::from_bytes(reader.fixed()?);
            let object = ObjectId::from_bytes(reader.fixed()?);
            let generation = Generation(reader.u64()?);
            floors.put((log_in, object), Floor { generation, following: 0, order: reader.u64()? });
        }

        for (log_in, until) in log_ins {
            floors.keep_until(log_in, until);
        }
        Ok(floors)
    }

    /// Writes the floors that cover more than one object, if there are any. [`Self::encode`] has their first objects.
    pub(crate) fn encode_ranges(&self, writer: &mut Writer) {
        let ranges = Vec::from_iter(self.floors.into_iter().filter(|(_, it)| it.following > 0));
        if ranges.is_empty() {
            return;
        }

        writer.u64(u64::try_from(ranges.len()).unwrap_or(u64::MAX));
        for ((log_in, first), floor) in ranges {
            writer.fixed(log_in.as_bytes()).fixed(first.as_bytes()).u64(floor.following);
        }
    }

    pub(crate) fn decode_ranges(&mut self, reader: &mut Reader<'_>) -> Result<(), CanonicalError> {
        for _ in 0..reader.u64()? {
            let key = (LogInId::from_bytes(reader.fixed()?), ObjectId::from_bytes(reader.fixed()?));
            let floor = self.floors.get(&key).filter(|floor| floor.generation == DESTROYED);
            let floor = *floor.ok_or(CanonicalError::Value)?;
            self.put(key, Floor { following: reader.u64()?, ..floor });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG_IN: LogInId = LogInId::from_bytes([1; 16]);
    const OTHER: LogInId = LogInId::from_bytes([2; 16]);

    fn object(number: u64) -> ObjectId {
        let mut bytes = [0; 16];
        bytes[8..].copy_from_slice(&number.to_be_bytes());
        ObjectId::from_bytes(bytes)
    }

    fn written(floors: &SessionFloors) -> Vec<u8> {
        let mut writer = Writer::new("test");
        floors.encode(&mut writer);
        writer.finish()
    }

    #[test]
    fn floors_only_rise_and_expire_with_their_login() {
        let mut floors = SessionFloors::default();
        floors.raise((LOG_IN, object(1)), Generation(5), Time(100));
        floors.raise((LOG_IN, object(1)), Generation(3), Time(90));
        floors.raise((OTHER, object(1)), Generation(9), Time(200));
        assert_eq!(floors.of(LOG_IN, object(1)), Generation(5));
        floors.forget(Time(100));
        assert!(floors.has(LOG_IN));
        floors.forget(Time(101));
        assert!(!floors.has(LOG_IN) && floors.has(OTHER));
        // Renewing a ticket extends their retention.
        floors.keep_until(OTHER, Time(300));
        floors.forget(Time(250));
        assert_eq!(floors.of(OTHER, object(1)), Generation(9));
        floors.log_in_ended(OTHER);
        floors.forget(Time(250));
        assert_eq!(
            written(&floors),
            written(&SessionFloors { last_order: 3, ..Default::default() })
        );
    }

    #[test]
    fn floors_of_an_ended_login_are_removed_in_batches() {
        let mut floors = SessionFloors::default();
        for number in 0..200 {
            floors.raise((LOG_IN, object(number)), Generation(1), Time(100));
        }
        floors.log_in_ended(LOG_IN);
        let mut rounds = 0;
        while floors.has(LOG_IN) {
            floors.forget(Time(1));
            rounds += 1;
        }
        assert_eq!(rounds, 200_usize.div_ceil(FORGOTTEN_AT_ONCE));
    }

    #[test]
    fn ranges_answer_like_one_floor_for_each_object() {
        for seed in 1..=50_u64 {
            let mut floors = SessionFloors::default();
            let mut expected = [[Generation::default(); 40]; 2];
            let mut random = seed;
            for _ in 0..120 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let [owner, index, generation, ..] = random.to_be_bytes().map(usize::from);
                let (owner, index) = (owner % 2, index % 40);
                let key = ([LOG_IN, OTHER][owner], object(index as u64));
                let floor =
                    if generation < 80 { Generation(1 + generation as u64) } else { DESTROYED };
                if floor == DESTROYED {
                    floors.destroy(key, Time(100));
                } else {
                    floors.raise(key, floor, Time(100));
                }
                expected[owner][index] = expected[owner][index].max(floor);
            }

            let (bytes, mut ranges) = (written(&floors), Writer::default());
            floors.encode_ranges(&mut ranges);
            let mut read =
                SessionFloors::decode(&mut Reader::new(&bytes, "test").unwrap()).unwrap();
            read.decode_ranges(&mut Reader::behind(&ranges.finish())).unwrap();

            for (log_in, expected) in [LOG_IN, OTHER].into_iter().zip(expected) {
                let found = std::array::from_fn(|index| read.of(log_in, object(index as u64)));
                assert_eq!(found, expected, "seed {seed}");

                let ranges = expected.chunk_by(|left, right| [*left, *right] == [DESTROYED; 2]);
                let count = ranges.filter(|range| range[0] != Generation::default()).count();
                assert_eq!(floors.log_ins.get(&log_in).unwrap().count, count as u64, "seed {seed}");
            }
        }
    }

    #[test]
    fn the_login_with_most_floors_pays_for_the_total() {
        let mut floors = SessionFloors::default();
        for (log_in, number) in [(OTHER, 1), (OTHER, 2), (LOG_IN, 1)] {
            floors.raise((log_in, object(number)), Generation(1), Time(100));
        }
        let found = [(1, 3), (1, 2), (0, 2)].map(|limits| floors.beyond_limits(LOG_IN, limits));
        assert_eq!(found, [None, Some(OTHER), Some(LOG_IN)]);
    }

    #[test]
    fn no_floor_falls_and_no_later_object_is_revoked_to_make_room() {
        let key = |sequence: usize, index: usize| id((sequence as u128) << 64 | index as u128);
        for seed in 1..=50_u64 {
            let mut floors = SessionFloors::default();
            let mut raised = [const { Vec::new() }; 3];
            let mut random = seed;
            for _ in 0..200 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let [sequence, new, age, generation, ..] = random.to_be_bytes().map(usize::from);
                let (sequence, generation) = (sequence % 3, generation as u64);
                let objects = &mut raised[sequence];
                objects.resize(objects.len() + 1 + new % 3, Generation::default());

                let index = (objects.len() - 1).saturating_sub(age % 8);
                let floor = if generation < 80 { Generation(1 + generation) } else { DESTROYED };
                objects[index] = objects[index].max(floor);
                match floor {
                    DESTROYED => floors.destroy((LOG_IN, key(sequence, index)), Time(100)),
                    _ => floors.raise((LOG_IN, key(sequence, index)), floor, Time(100)),
                }
                assert!(floors.beyond_limits(LOG_IN, (9, 9)).is_none() || floors.make_room(LOG_IN));
                assert!(floors.floors.len() <= 9, "seed {seed}");
            }

            for (sequence, objects) in raised.iter().enumerate() {
                let floor = |index| floors.of(LOG_IN, key(sequence, index));
                let holds = objects.iter().enumerate().all(|(index, it)| floor(index) >= *it);
                assert!(holds && floor(objects.len()) == Generation::default(), "seed {seed}");
            }
        }
    }

    #[test]
    fn room_is_made_where_it_costs_least() {
        let (earlier, small, large) = (u128::MAX, 1 << 64, 2 << 64);
        let mut floors = SessionFloors::default();
        for number in [small, small + 2, earlier, large + 1, large + 3, large + 5] {
            floors.destroy((LOG_IN, id(number)), Time(100));
        }
        let mut void_afterwards = || {
            assert!(floors.make_room(LOG_IN));
            let numbers = [earlier, large, large + 2, large + 4, small + 1];
            numbers.map(|number| floors.of(LOG_IN, id(number)) == DESTROYED)
        };

        assert_eq!(void_afterwards(), [false; 5]);
        assert_eq!(void_afterwards(), [false, false, true, false, false]);
        assert_eq!(void_afterwards(), [false, false, true, true, false]);
        assert_eq!(void_afterwards(), [false, false, true, true, true]);
        assert!(!floors.make_room(LOG_IN));
        floors.log_in_ended(LOG_IN);
        assert!(floors.make_room(LOG_IN) && floors.floors.len() == 1);
    }

    #[test]
    fn only_the_longest_idle_logins_are_surplus() {
        let log_in = |number| LogInId::from_bytes([number; 16]);
        let mut floors = SessionFloors::default();
        for number in 1..=5 {
            for key in 0..2 {
                floors.raise((log_in(number), object(key)), Generation(1), Time(number.into()));
            }
        }
        floors.log_in_ended(log_in(1));
        let surplus = |kept| Vec::from_iter(floors.surplus_idle(Time(5), kept));
        assert_eq!(surplus((3, 6)), []);
        assert_eq!(surplus((2, 6)), [log_in(2)]);
        assert_eq!(surplus((3, 3)), [log_in(3), log_in(2)]);
    }

    #[test]
    fn floors_survive_an_encoding_round_trip() {
        let mut floors = SessionFloors::default();
        for number in 0..10 {
            floors.raise((LOG_IN, object(number % 4)), Generation(number), Time(100 + number));
            floors.raise((OTHER, object(number)), Generation(1), Time(50));
        }
        floors.forget(Time(60));
        let bytes = written(&floors);
        let mut reader = Reader::new(&bytes, "test").unwrap();
        let read = SessionFloors::decode(&mut reader).unwrap();
        reader.finish().unwrap();
        assert_eq!(written(&read), bytes);
        let state = |floors: &SessionFloors| {
            let mut floors = floors.clone();
            floors.raise((LOG_IN, object(77)), Generation(2), Time(500));
            floors.forget(Time(400));
            written(&floors)
        };
        assert_eq!(state(&read), state(&floors));
    }
}
