use super::*;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Ready HSMs and a fake clock.
struct Fixture {
    hsms: Hsms,
    start: Instant,
}

impl Fixture {
    fn new(hsms: usize) -> Self {
        let start = Instant::now();
        let fixture = Self { hsms: Hsms::new(0, start), start };
        (0..hsms).for_each(|hsm| fixture.hsms.mark_ready(hsm, start));
        fixture
    }

    fn at(&self, at_ms: u64) -> Instant {
        self.start + ms(at_ms)
    }

    fn call(&self, kind: Kind) -> Call<'_> {
        Call::new(&self.hsms, kind, None, self.at(30_000))
    }
}

fn refuse(call: &mut Call<'_>, hsm: usize, error: Error, now: Instant) {
    call.failed(hsm, Failure::Refused(error), true, now);
}

#[test]
fn a_silent_hsm_gets_a_health_check_and_then_the_call_fails_over() {
    let fixture = Fixture::new(3);
    let mut call = fixture.call(Kind::Change);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    assert_eq!(call.next(fixture.at(1)), Next::Wait(fixture.at(100)));
    assert_eq!(call.next(fixture.at(100)), Next::Look(0));
    assert_eq!(call.next(fixture.at(100)), Next::Wait(fixture.at(250)));
    assert!(fixture.hsms.is_ready(0));
    assert_eq!(call.next(fixture.at(250)), Next::Ask(1));
    assert_eq!((fixture.hsms.waiting(0), fixture.hsms.waiting(1)), (1, 1));
    // Other calls avoid the silent HSM, and it is due for a health check.
    assert_eq!(fixture.call(Kind::Read).next(fixture.at(250)), Next::Ask(1));
    assert_eq!(fixture.hsms.due(fixture.at(250)), Some(0));
    // The second HSM is silent too, and then the first one answers.
    assert_eq!(call.next(fixture.at(350)), Next::Look(1));
    assert_eq!(call.next(fixture.at(500)), Next::Ask(2));
    call.answered(0, fixture.at(501));
    assert!(fixture.hsms.is_ready(0) && !fixture.hsms.is_ready(1));
    drop(call);
    assert_eq!([0, 1, 2].map(|hsm| fixture.hsms.waiting(hsm)), [0, 0, 0]);
}

#[test]
fn a_slow_hsm_that_answers_health_checks_keeps_the_request() {
    let fixture = Fixture::new(3);
    let mut call = fixture.call(Kind::Change);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    let (mut now, mut checks) = (fixture.at(0), 0);
    while now < fixture.at(20_000) {
        match call.next(now) {
            Next::Wait(until) => now = until,
            Next::Look(0) => {
                checks += 1;
                now += ms(30);
                call.heard(0, now);
            }
            next => panic!("{next:?}"),
        }
    }
    assert!((30..60).contains(&checks), "{checks}");
}

#[test]
fn a_broken_connection_fails_over_at_once() {
    let fixture = Fixture::new(3);
    let mut call = fixture.call(Kind::Read);
    for hsm in 0..3 {
        assert_eq!(call.next(fixture.at(7)), Next::Ask(hsm));
        call.failed(hsm, Failure::Broke, false, fixture.at(7));
        assert_eq!(fixture.hsms.due(fixture.at(7)), Some(hsm));
    }
    // All three connections broke, so the call reconnects after a short pause.
    let Next::Wait(until) = call.next(fixture.at(7)) else { panic!() };
    assert!(until <= fixture.at(17), "{:?}", until - fixture.start);
    assert_eq!(call.next(until), Next::Connect(fixture.at(30_000)));
    fixture.hsms.mark_ready(1, until);
    assert_eq!(call.next(until), Next::Ask(1));
}

#[test]
fn the_only_hsm_is_waited_for() {
    let fixture = Fixture::new(1);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    assert_eq!(call.next(fixture.at(100)), Next::Look(0));
    let Next::Wait(until) = call.next(fixture.at(250)) else { panic!() };
    assert!(until <= fixture.at(300));
    assert_eq!(call.next(fixture.at(30_000)), Next::TooLate);
}

#[test]
fn refusals_are_repeated_by_their_class() {
    let fixture = Fixture::new(1);
    let next = |error, logged_in| {
        let mut call = fixture.call(Kind::Read);
        assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
        call.failed(0, Failure::Refused(error), logged_in, fixture.at(0));
        call.next(fixture.at(0))
    };
    assert_eq!(next(Error::SignatureInvalid, true), Next::GiveUp);
    assert_eq!(next(Error::Busy(30), true), Next::Wait(fixture.at(30)));
    // A pause beyond the deadline is cut to half of the remaining time.
    assert_eq!(next(Error::Busy(90_000), true), Next::Wait(fixture.at(15_000)));
    assert_eq!(next(Error::TicketInvalid, false), Next::GiveUp);
    assert_eq!(next(Error::TicketInvalid, true), Next::LogIn);
}

#[test]
fn the_login_is_restored_once_per_call() {
    let fixture = Fixture::new(1);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    refuse(&mut call, 0, Error::TicketInvalid, fixture.at(1));
    assert_eq!(call.next(fixture.at(1)), Next::LogIn);
    assert_eq!(call.next(fixture.at(1)), Next::Ask(0));
    refuse(&mut call, 0, Error::TicketInvalid, fixture.at(1));
    assert_eq!(call.next(fixture.at(1)), Next::GiveUp);
}

#[test]
fn a_busy_hsm_is_skipped_before_the_call_backs_off() {
    let fixture = Fixture::new(2);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    refuse(&mut call, 0, Error::Busy(40), fixture.at(0));
    assert_eq!(call.next(fixture.at(0)), Next::Ask(1));
    refuse(&mut call, 1, Error::Busy(25), fixture.at(0));
    assert_eq!(call.next(fixture.at(0)), Next::Wait(fixture.at(25)));
    assert_eq!(call.next(fixture.at(25)), Next::Ask(0));
}

#[test]
fn a_write_fails_over_from_an_hsm_without_a_majority() {
    let fixture = Fixture::new(2);
    let mut call = fixture.call(Kind::Change);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    assert_eq!(call.next(fixture.at(100)), Next::Look(0));
    // The HSM is alive, but partitioned from its peers.
    call.heard(0, fixture.at(101));
    fixture.hsms.set_refusing_writes(0, true, fixture.at(101));
    assert_eq!(call.next(fixture.at(101)), Next::Ask(1));
    // It still serves reads, and is soon checked again.
    assert_eq!(fixture.call(Kind::Read).next(fixture.at(102)), Next::Ask(0));
    assert_eq!(fixture.hsms.due(fixture.at(400)), Some(0));
}

#[test]
fn a_write_stays_at_its_hsm_during_an_election() {
    let fixture = Fixture::new(3);
    (0..3).for_each(|hsm| fixture.hsms.set_refusing_writes(hsm, true, fixture.at(0)));
    let mut call = fixture.call(Kind::Change);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    assert_eq!(call.next(fixture.at(1)), Next::Wait(fixture.at(21)));
    fixture.hsms.set_refusing_writes(0, false, fixture.at(21));
    assert_eq!(call.next(fixture.at(21)), Next::Wait(fixture.at(100)));
}

#[test]
fn a_lagging_hsm_is_avoided_for_a_while() {
    let fixture = Fixture::new(2);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    refuse(&mut call, 0, Error::IndexAhead(100), fixture.at(100));
    assert_eq!(call.next(fixture.at(100)), Next::Ask(1));
    assert_eq!(fixture.call(Kind::Read).next(fixture.at(200)), Next::Ask(1));
    assert_eq!(fixture.hsms.due(fixture.at(349)), None);
    assert_eq!(fixture.hsms.due(fixture.at(350)), Some(0));
}

#[test]
fn a_refusal_from_stale_state_is_retried() {
    let fixture = Fixture::new(1);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    call.failed(0, Failure::Outdated, true, fixture.at(1));
    assert_eq!(call.next(fixture.at(1)), Next::Ask(0));
    refuse(&mut call, 0, Error::ObjectNotFound, fixture.at(2));
    assert_eq!(call.next(fixture.at(2)), Next::GiveUp);
}

/// A partitioned HSM may still commit the first attempt, so only a refusal that is itself in the log is final.
#[test]
fn only_a_logged_refusal_ends_a_write_with_another_attempt_in_flight() {
    let fixture = Fixture::new(2);
    let mut call = fixture.call(Kind::Change);
    assert_eq!((call.next(fixture.at(0)), call.is_repeated()), (Next::Ask(0), false));
    assert_eq!(call.next(fixture.at(100)), Next::Look(0));
    assert_eq!((call.next(fixture.at(250)), call.is_repeated()), (Next::Ask(1), true));
    // The first HSM was not told of the second attempt.
    refuse(&mut call, 0, Error::UserExists, fixture.at(251));
    assert_eq!((call.next(fixture.at(350)), call.is_repeated()), (Next::Look(1), true));
    refuse(&mut call, 1, Error::UserExists, fixture.at(351));
    assert_eq!(call.next(fixture.at(351)), Next::GiveUp);

    let fixture = Fixture::new(2);
    let mut call = fixture.call(Kind::Read);
    assert_eq!(call.next(fixture.at(0)), Next::Ask(0));
    call.failed(0, Failure::Broke, false, fixture.at(0));
    assert_eq!((call.next(fixture.at(0)), call.is_repeated()), (Next::Ask(1), false));
}
