//! Read-your-writes: what a client has seen on one HSM it sees on every other, or gets an error that the other is
//! lagging.

use casemate_hsm::{Call, Outcome, Wait, limits};
use casemate_protocol::messages::{Answer, Ask, CreateUser, Empty, Request};
use casemate_protocol::{Error, Retry, Role};
use prost::Message as _;

use crate::one_hsm::{Connection, Hsm, PASSWORD};

/// Two HSMs, of which the second has not applied the newest user, and an admin logged in to the second.
struct Fixture {
    first: Hsm,
    second: Hsm,
    admin: Connection,
}

impl Fixture {
    fn new() -> Self {
        let mut first = Hsm::active();
        let joiner = first.new_joiner(2);
        let mut second = first.admit_and_start(&joiner);
        let admin = second.log_in("admin", Role::Admin);
        let mut connection = first.log_in("admin", Role::Admin);
        let (user, password) = ("new".to_owned(), PASSWORD.to_owned());
        let ask = CreateUser { user, role: Role::CryptoUser.number(), password };
        assert!(matches!(connection.ask(&mut first, Ask::CreateUser(ask)), Answer::User(_)));
        Self { first, second, admin }
    }

    fn ask(&self, wait_ms: u64) -> Outcome {
        let request = Request {
            ask: Some(Ask::ListUsers(Empty {})),
            seen: self.first.reader.index_token(),
            wait_ms,
            ..Request::default()
        };
        let request = request.encode_to_vec().into();
        let call = Call { sequence: 1_000, request, now: self.second.now };
        self.second.reader.handle(&self.admin.caller, call)
    }

    fn waiting(&self, wait_ms: u64) -> Wait {
        let Outcome::WaitFor(wait) = self.ask(wait_ms) else { panic!("the request did not wait") };
        wait
    }

    fn catch_up(&mut self) {
        for index in self.second.log.len()..self.first.log.len() {
            self.second.commit(self.first.log[index].clone());
        }
    }
}

fn names(outcome: Outcome) -> Vec<String> {
    let Outcome::Reply(answered) = outcome else { panic!("no answer") };
    let Some(Answer::Users(users)) = answered.reply.answer else { panic!("another answer") };
    users.users.into_iter().map(|user| user.user).collect()
}

fn error(outcome: Outcome) -> Error {
    let Outcome::Reply(answered) = outcome else { panic!("no answer") };
    let Some(Answer::Error(error)) = answered.reply.answer else { panic!("no error") };
    error.into()
}

#[test]
fn request_waits_for_the_index_that_its_client_has_seen() {
    let mut fixture = Fixture::new();
    let wait = fixture.waiting(0);
    assert_eq!(wait.index, fixture.first.reader.index().0);
    fixture.catch_up();
    assert_eq!(names((wait.job)()), ["admin", "app", "new"]);
    // Later requests do not wait.
    assert_eq!(names(fixture.ask(0)), ["admin", "app", "new"]);
}

#[test]
fn lagging_hsm_returns_an_error_instead_of_stale_data() {
    let fixture = Fixture::new();
    for (wait_ms, within_ms) in
        [(0, limits::INDEX_WAIT_MS), (7, 7), (u64::MAX, limits::INDEX_WAIT_MS)]
    {
        let wait = fixture.waiting(wait_ms);
        assert_eq!(wait.within_ms, within_ms);
        let late = Error::IndexAhead(within_ms);
        assert_eq!(error(Outcome::Reply(wait.late())), late);
        assert_eq!(late.retry(), Retry::Elsewhere);
        // Running the job too early yields neither a stale answer nor another wait.
        assert_eq!(error((wait.job)()), late);
    }
}
