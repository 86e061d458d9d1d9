//! Decides whether a caller of the pool takes a connection, opens one or waits. It does no I/O.

use std::time::Duration;

/// After the server has refused a connection, none is opened for this long.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
/// For this long after a refusal, connections are opened only one at a time. The period is longer
/// than an attempt to connect that gets no answer.
const REFUSAL_CAUTION: Duration = Duration::from_secs(10);

/// Who uses a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum User {
    /// Needs no other connection before it returns this one.
    Reader,
    /// May wait for a read on a second connection while it holds this one.
    Writer,
    /// The poll of the journal, whose one connection is not part of the pool's size.
    Poll,
    /// SQLite's writer. All other writers wait for it, so it must not queue behind reads.
    SoleWriter,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    TakeIdle,
    Open,
    Wait,
}

/// How the pool's connections are used at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Occupancy {
    pub(super) readers: usize,
    pub(super) writers: usize,
    pub(super) opening: usize,
    pub(super) idle: usize,
    /// Set while the poll has no connection, because the server has refused one. The next idle
    /// connection is then left to the poll, on which every cached key depends.
    pub(super) is_poll_waiting: bool,
    /// The time since the server last refused a connection.
    pub(super) refusal_age: Option<Duration>,
}

impl Occupancy {
    pub(super) const fn open(&self) -> usize {
        self.readers + self.writers + self.idle
    }

    /// What `user` does next in a pool of at most `size` connections.
    pub(super) fn step(&self, user: User, size: usize) -> Step {
        if self.may_take(user) {
            Step::TakeIdle
        } else if self.may_open(user, size) {
            Step::Open
        } else {
            Step::Wait
        }
    }

    fn may_take(&self, user: User) -> bool {
        let available = self.idle.saturating_sub(self.is_poll_waiting.into());
        match user {
            User::Poll | User::SoleWriter => self.idle > 0,
            User::Reader => available > 0,
            // The server may refuse any further connection. Writers therefore leave one open
            // connection to the reads. Otherwise every writer could be waiting for a read that gets
            // no connection.
            User::Writer => available > 0 && (self.writers == 0 || available + self.readers > 1),
        }
    }

    fn may_open(&self, user: User, size: usize) -> bool {
        if matches!(user, User::Poll | User::SoleWriter) {
            return true;
        }

        let is_pause_over = self
            .refusal_age
            .is_none_or(|age| age >= REFUSAL_CAUTION || age >= REFUSAL_PAUSE && self.opening == 0);
        is_pause_over && self.open() + self.opening < size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 4;

    /// Every state of a pool of [`SIZE`].
    fn states() -> impl Iterator<Item = Occupancy> {
        let ages = [None, Some(Duration::ZERO), Some(REFUSAL_PAUSE), Some(REFUSAL_CAUTION)];
        let state = move |number: usize| Occupancy {
            readers: number % 5,
            writers: number / 5 % 5,
            opening: number / 25 % 5,
            idle: number / 125 % 5,
            is_poll_waiting: number / 625 % 2 == 1,
            refusal_age: ages[number / 1250],
        };
        (0..5_000).map(state).filter(|state| state.open() + state.opening <= SIZE)
    }

    #[test]
    fn no_caller_exceeds_the_size_or_takes_the_connection_that_the_poll_waits_for() {
        for state in states() {
            assert_ne!(state.step(User::Poll, SIZE), Step::Wait, "{state:?}");

            for user in [User::Reader, User::Writer] {
                match state.step(user, SIZE) {
                    Step::TakeIdle => assert!(state.idle > state.is_poll_waiting.into()),
                    Step::Open => {
                        assert!(state.open() + state.opening < SIZE, "{state:?}");
                        assert_ne!(state.refusal_age, Some(Duration::ZERO));
                    }
                    Step::Wait => {}
                }
            }
        }
    }

    #[test]
    fn writers_never_take_all_of_several_connections() {
        for state in states().filter(|state| state.open() > 1) {
            if state.step(User::Writer, SIZE) == Step::TakeIdle {
                assert!(state.writers + 1 < state.open(), "{state:?}");
            }
        }
    }

    #[test]
    fn a_caller_waits_only_for_another_caller_or_after_a_refusal() {
        for state in states().filter(|state| state.refusal_age.is_none()) {
            let is_unused = state.readers + state.writers + state.opening == 0;
            for user in [User::Reader, User::Writer] {
                assert!(!is_unused || state.step(user, SIZE) != Step::Wait, "{state:?}");
            }
        }
    }
}
