//! Whatever the clocks show, logouts stay in force, writes continue, and the state stays bounded.

use bytes::Bytes;
use casemate_hsm::{Time, limits};
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ContinueLogIn, Empty, GenerateKey, LogIn, LoggedIn, MechanismUse,
    ObjectReference, Operation,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use crate::one_hsm::{Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

fn log_in(user: &str, role: Role) -> Ask {
    let (user, password) = (user.to_owned(), PASSWORD.to_owned());
    Ask::LogIn(LogIn { user, password, role: role.number(), client: vec![7; 16] })
}

const MINUTE_MS: u64 = 60_000;

/// One connection renews a login's ticket, and another logs out with an older one. The revocation must outlast every
/// ticket of the login.
#[test]
fn logout_outlasts_tickets_that_other_connections_renewed() {
    let mut hsm = Hsm::active();
    let start = hsm.now;
    let mut first = hsm.connect();
    let Answer::LoggedIn(ticket) = first.ask(&mut hsm, log_in("app", Role::CryptoUser)) else {
        panic!()
    };
    hsm.now = start.after_ms(50 * MINUTE_MS);
    let mut second = hsm.connect();
    let renewed = second.use_ticket(&mut hsm, &ticket.ticket, &ticket.secret);
    let Answer::LoggedIn(renewed) = renewed else { panic!("{}", describe(&renewed)) };
    expect_done(first.ask(&mut hsm, Ask::LogOut(Empty {})));
    expect_error(second.ask(&mut hsm, Ask::ListUsers(Empty {})), Error::TicketInvalid);
    // The first ticket has now expired, and the second has not. A write gives `apply` the chance to drop the
    // revocation.
    hsm.now = start.after_ms(80 * MINUTE_MS);
    hsm.create_user("other", Role::CryptoUser);
    expect_error(second.ask(&mut hsm, Ask::ListUsers(Empty {})), Error::TicketInvalid);
    let mut thief = hsm.connect();
    let answer = thief.use_ticket(&mut hsm, &renewed.ticket, &renewed.secret);
    expect_error(answer, Error::TicketInvalid);
}

/// Applied time never decreases, so a proposer whose clock went back must not be rejected as too old.
#[test]
fn writes_continue_after_the_clock_is_set_back() {
    let mut hsm = Hsm::active();
    let back = hsm.now;
    hsm.now = back.after_ms(limits::RETRY_WINDOW_MS * 10);
    hsm.create_user("ahead", Role::CryptoUser);
    hsm.now = back;
    hsm.create_user("behind", Role::CryptoUser);
    hsm.now = Time(0);
    hsm.create_user("at-zero", Role::CryptoUser);
}

fn session_key(hsm: &mut Hsm, connection: &mut Connection) -> ObjectReference {
    let template = Template::default().with(Attribute::number(AttributeType::ValueLen, 32));
    let mechanism = MechanismUse { mechanism: Mechanism::AesKeyGen.number(), parameter: None };
    let ask = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
    match connection.ask(hsm, Ask::GenerateKey(ask)) {
        Answer::Made(made) => made.object.unwrap(),
        answer => panic!("{}", describe(&answer)),
    }
}

fn encrypt(hsm: &mut Hsm, connection: &mut Connection, key: &ObjectReference) -> Answer {
    let mechanism = MechanismUse { mechanism: Mechanism::AesEcb.number(), parameter: None };
    let (key, data) = (Some(key.clone()), Bytes::from_static(&[0; 16]));
    let mechanism = Some(mechanism);
    connection.ask(hsm, Ask::Encrypt(Operation { key, mechanism, data, ..Operation::default() }))
}

fn renew(hsm: &mut Hsm, ticket: &LoggedIn) -> (Connection, LoggedIn) {
    let mut connection = hsm.connect();
    match connection.use_ticket(hsm, &ticket.ticket, &ticket.secret) {
        Answer::LoggedIn(renewed) => (connection, renewed),
        answer => panic!("{}", describe(&answer)),
    }
}

/// A destroyed session key stays invalid however often its login's ticket is renewed, and its floor is dropped once the
/// login ends.
#[test]
fn destroyed_session_key_stays_invalid_until_its_login_ends() {
    let mut hsm = Hsm::active();
    let start = hsm.now;
    let mut first = hsm.connect();
    let Answer::LoggedIn(mut ticket) = first.ask(&mut hsm, log_in("app", Role::CryptoUser)) else {
        panic!()
    };
    let key = session_key(&mut hsm, &mut first);
    assert!(matches!(encrypt(&mut hsm, &mut first, &key), Answer::Data(_)));
    expect_done(first.ask(&mut hsm, Ask::DestroyObject(key.clone())));
    // Enough floors to outweigh the other growth of the snapshot. The keys that stay keep them from becoming one range.
    for _ in 0..20 {
        session_key(&mut hsm, &mut first);
        let more = session_key(&mut hsm, &mut first);
        expect_done(first.ask(&mut hsm, Ask::DestroyObject(more)));
    }
    for minutes in [50, 100, 150, 200] {
        hsm.now = start.after_ms(minutes * MINUTE_MS);
        // A write gives `apply` the chance to drop expired floors.
        hsm.create_user(&format!("other{minutes}"), Role::CryptoUser);
        let (mut connection, renewed) = renew(&mut hsm, &ticket);
        expect_error(encrypt(&mut hsm, &mut connection, &key), Error::SessionKeyVoid);
        ticket = renewed;
    }
    let with = hsm.snapshot_bytes();
    expect_done(renew(&mut hsm, &ticket).0.ask(&mut hsm, Ask::LogOut(Empty {})));
    hsm.now = start.after_ms(400 * MINUTE_MS);
    hsm.create_user("other400", Role::CryptoUser);
    let without = hsm.snapshot_bytes();
    assert!(without < with, "{without} bytes of state, {with} before the login ended");
}

/// A login with a session key, and another that it has destroyed.
struct Idle {
    hsm: Hsm,
    connection: Connection,
    ticket: LoggedIn,
    key: ObjectReference,
    destroyed: ObjectReference,
}

impl Idle {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let mut connection = hsm.connect();
        let answer = connection.ask(&mut hsm, log_in("app", Role::CryptoUser));
        let Answer::LoggedIn(ticket) = answer else { panic!() };
        let [key, destroyed] = [(); 2].map(|()| session_key(&mut hsm, &mut connection));
        expect_done(connection.ask(&mut hsm, Ask::DestroyObject(destroyed.clone())));
        Self { hsm, connection, ticket, key, destroyed }
    }

    /// Lets a month pass, with a write and a restart, and then asks to continue the login.
    fn continue_as(&mut self, user: &str, password: &str) -> Answer {
        self.hsm.now = self.hsm.now.after_ms(30 * 24 * 60 * MINUTE_MS);
        self.hsm.create_user(&format!("other{}", self.hsm.now.0), Role::CryptoUser);
        self.hsm = self.hsm.restart(true);
        let Self { hsm, ticket, .. } = self;
        self.connection = hsm.connect();
        let expired = self.connection.use_ticket(hsm, &ticket.ticket, &ticket.secret);
        expect_error(expired, Error::TicketInvalid);
        let asks = (
            log_in(user, Role::CryptoUser),
            self.connection.ticket(&ticket.ticket, &ticket.secret),
        );
        let (Ask::LogIn(credentials), Ask::UseTicket(proof)) = asks else { panic!() };
        let log_in = Some(LogIn { password: password.to_owned(), ..credentials });
        self.connection.ask(
            hsm,
            Ask::ContinueLogIn(ContinueLogIn { log_in, ticket: Some(proof), ended: None }),
        )
    }

    fn expect_new_login(&mut self, user: &str) {
        let Answer::LoggedIn(new) = self.continue_as(user, PASSWORD) else { panic!() };
        assert!(new.log_in != self.ticket.log_in && new.secret != self.ticket.secret);
        expect_error(
            encrypt(&mut self.hsm, &mut self.connection, &self.key),
            Error::SessionKeyVoid,
        );
    }
}

#[test]
fn idle_login_continues_with_the_session_keys_that_it_had() {
    let mut idle = Idle::new();
    expect_error(idle.continue_as("app", "not-the-password"), Error::PasswordIncorrect);
    for _ in 0..2 {
        let Answer::LoggedIn(ticket) = idle.continue_as("app", PASSWORD) else { panic!() };
        let Idle { hsm, connection, key, destroyed, .. } = &mut idle;
        assert!(matches!(encrypt(hsm, connection, key), Answer::Data(_)));
        expect_error(encrypt(hsm, connection, destroyed), Error::SessionKeyVoid);
        idle.ticket = ticket;
    }
}

#[test]
fn login_that_has_ended_does_not_continue() {
    let mut idle = Idle::new();
    expect_done(idle.connection.ask(&mut idle.hsm, Ask::LogOut(Empty {})));
    idle.expect_new_login("app");

    let mut idle = Idle::new();
    let (user, role, password) = ("app".to_owned(), Role::CryptoUser.number(), PASSWORD.to_owned());
    let reset =
        Ask::ChangePassword(ChangePassword { user, role, password, present: String::new() });
    let answer = idle.hsm.log_in("admin", Role::Admin).ask(&mut idle.hsm, reset);
    assert!(matches!(answer, Answer::User(_)));
    idle.expect_new_login("app");
}

#[test]
fn only_its_user_and_ticket_holder_continues_a_login() {
    let mut idle = Idle::new();
    idle.hsm.create_user("second", Role::CryptoUser);
    idle.expect_new_login("second");
    idle.ticket.secret = vec![0; 32];
    idle.expect_new_login("app");
}
