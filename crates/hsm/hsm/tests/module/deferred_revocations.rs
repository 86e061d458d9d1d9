//! A thief who holds a client's ticket and session keys, while their revocation is deferred.

use casemate_hsm::{Contact, limits};
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ChangeSettings, Empty, FollowUp, GenerateKey, GenerateKeyPair,
    LogIn, LoggedIn, Majority, ObjectReference,
};
use casemate_protocol::{Attribute, AttributeType, Curve, Error, Mechanism, Role, Template};

use crate::keys::{flags, plain};
use crate::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

const CERTIFICATE: Option<[u8; 32]> = Some([5; 32]);

/// An HSM, and a client that is logged in to it.
struct Fixture {
    hsm: Hsm,
    client: Connection,
    ticket: LoggedIn,
}

fn credentials(user: &str, password: &str) -> LogIn {
    let (user, password) = (user.to_owned(), password.to_owned());
    LogIn { user, password, role: Role::CryptoUser.number(), client: vec![7; 16] }
}

fn connect(hsm: &Hsm) -> Connection {
    let mut connection = hsm.connect();
    connection.caller.certificate = CERTIFICATE;
    connection
}

fn granted(answer: Answer) -> LoggedIn {
    let Answer::LoggedIn(ticket) = answer else { panic!("{}", describe(&answer)) };
    ticket
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let mut client = connect(&hsm);
        let ticket = granted(client.ask(&mut hsm, Ask::LogIn(credentials("app", PASSWORD))));
        Self { hsm, client, ticket }
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        self.client.ask(&mut self.hsm, ask)
    }

    fn as_admin(&mut self, ask: Ask) {
        let answer = self.hsm.log_in("admin", Role::Admin).ask(&mut self.hsm, ask);
        assert!(!matches!(answer, Answer::Error(_)), "{}", describe(&answer));
    }

    fn make_strict(&mut self) {
        let majority = Some(Majority::Strict as u32);
        self.as_admin(Ask::ChangeSettings(ChangeSettings { majority, ..Default::default() }));
    }

    /// Generates a sensitive session key.
    fn key(&mut self, further: &[(AttributeType, bool)]) -> ObjectReference {
        let template = flags(further)
            .with(Attribute::number(AttributeType::ValueLen, 16))
            .with(Attribute::flag(AttributeType::Sensitive, true));
        let mechanism = plain(Mechanism::AesKeyGen);

        let made = self.ask(Ask::GenerateKey(GenerateKey { mechanism, template: Some(template) }));
        let Answer::Made(made) = made else { panic!("{}", describe(&made)) };
        made.object.unwrap()
    }

    fn discard(&mut self, key: &ObjectReference) -> FollowUp {
        let answer = self.ask(Ask::DiscardObject(key.clone()));
        let Answer::Number(number) = answer else { panic!("{}", describe(&answer)) };
        FollowUp::from_number(number)
    }

    fn suspend(&mut self) {
        expect_done(self.ask(Ask::SuspendLogIn(Empty {})));
    }

    /// Runs one round of the daemon, and returns how many commands it committed.
    fn round(&mut self) -> usize {
        let proposals = self.hsm.reader.propose_revocations(self.hsm.now);
        proposals.into_iter().map(|proposal| self.hsm.commit_proposal(proposal)).count()
    }

    fn wait(&mut self, ms: u64) {
        self.hsm.now = self.hsm.now.after_ms(ms);
    }

    /// Presents the stolen ticket to an HSM that knows only the log.
    fn thief(&self) -> Option<(Hsm, Connection)> {
        let mut hsm = self.hsm.restart(false);
        let mut thief = connect(&hsm);
        let answer = thief.use_ticket(&mut hsm, &self.ticket.ticket, &self.ticket.secret);
        matches!(answer, Answer::LoggedIn(_)).then_some((hsm, thief))
    }

    fn thief_has(&self, key: &ObjectReference) -> bool {
        let (mut hsm, mut thief) = self.thief().unwrap();
        matches!(thief.ask(&mut hsm, Ask::ObjectSize(key.clone())), Answer::Number(_))
    }
}

#[test]
fn discarded_keys_fail_here_at_once_and_elsewhere_after_one_write() {
    let mut it = Fixture::new();
    let kept = it.key(&[]);
    let keys: Vec<_> = (0..20).map(|_| it.key(&[])).collect();
    let entries = it.hsm.log.len();
    for key in &keys {
        assert_eq!(it.discard(key), FollowUp::Nothing);
        expect_error(it.ask(Ask::ObjectSize(key.clone())), Error::SessionKeyVoid);
    }
    assert_eq!(it.hsm.log.len(), entries);
    assert!(it.thief_has(&keys[0]) && !it.hsm.reader.has_committed_revocations());

    assert_eq!([it.round(), it.round()], [1, 0]);
    assert!(it.hsm.reader.has_committed_revocations());
    assert!(!it.thief_has(&keys[0]) && !it.thief_has(&keys[19]) && it.thief_has(&kept));

    // The client repeats a request whose reply was lost.
    assert_eq!((it.discard(&keys[0]), it.round()), (FollowUp::Nothing, 0));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "a slow test, which `make test-all` runs"]
    fn a_destroyed_key_stays_void_however_many_follow() {
        let mut it = Fixture::new();
        let [kept, first, abandoned] = [it.key(&[]), it.key(&[]), it.key(&[])];
        let wrapping = it.key(&[(AttributeType::Unwrap, true), (AttributeType::Encrypt, false)]);
        it.discard(&first);

        // Every second key is abandoned, so each of the others needs a floor of its own.
        let mut newest = abandoned.clone();
        for number in 0..limits::SESSION_FLOORS_MAX + 10 {
            let key = it.key(&[]);
            it.discard(&key);
            newest = it.key(&[]);
            if number % 1024 == 0 {
                it.round();
            }
        }
        it.round();

        let valid = [first, abandoned, kept, wrapping, newest].map(|key| it.thief_has(&key));
        assert_eq!(valid, [false, false, true, true, true]);
    }
}

#[test]
fn a_revocation_is_proposed_again_until_it_is_committed() {
    let mut it = Fixture::new();
    let key = it.key(&[]);
    it.discard(&key);
    it.suspend();
    it.wait(limits::SUSPENDED_LOG_IN_MS);

    let proposals = it.hsm.reader.propose_revocations(it.hsm.now);
    assert_eq!((proposals.len(), it.round()), (2, 0), "nothing is in flight twice");
    for proposal in proposals {
        drop((proposal.finish)(Err(Error::NoMajority(0))));
    }
    assert!(it.thief_has(&key));

    assert_eq!([it.round(), it.round()], [2, 0]);
    assert!(it.thief().is_none());
}

#[test]
fn an_hsm_with_peers_asks_for_a_copy_and_one_without_contact_for_a_write() {
    let mut it = Fixture::new();
    let joiner = it.hsm.new_joiner(2);
    it.hsm.admit_and_start(&joiner);
    let [first, second] = [it.key(&[]), it.key(&[])];
    assert_eq!(it.discard(&first), FollowUp::Copy);

    // A client that reaches no second HSM commits the revocation itself.
    let entries = it.hsm.log.len();
    expect_done(it.ask(Ask::DestroyObject(first)));
    assert_eq!((it.round(), it.hsm.log.len()), (0, entries + 1));

    it.hsm.reader.ask_contact(|| Contact::Lost { ms: 1 });
    assert_eq!((it.discard(&second), it.round()), (FollowUp::Write, 0));
    assert!(!it.hsm.reader.has_committed_revocations());
}

#[test]
fn token_keys_strict_keys_and_strict_clusters_wait_for_the_write() {
    let cases: [fn(&mut Fixture) -> ObjectReference; 3] = [
        |it| it.key(&[(AttributeType::NeedsMajority, true)]),
        |it| it.key(&[(AttributeType::Token, true)]),
        |it| {
            it.make_strict();
            it.key(&[])
        },
    ];
    for prepare in cases {
        let mut it = Fixture::new();
        let key = prepare(&mut it);
        assert_eq!((it.discard(&key), it.round()), (FollowUp::Write, 0));
        assert!(matches!(it.ask(Ask::ObjectSize(key)), Answer::Number(_)));
    }

    let mut it = Fixture::new();
    assert!(it.ticket.may_suspend);
    it.make_strict();
    let renewed = it.client.use_ticket(&mut it.hsm, &it.ticket.ticket, &it.ticket.secret);
    assert!(!granted(renewed).may_suspend);
    assert!(matches!(it.client.begin(&it.hsm, Ask::SuspendLogIn(Empty {})), Begun::Proposed(_)));
}

#[test]
fn a_key_that_needs_the_password_for_each_use_waits_for_the_write() {
    let mut it = Fixture::new();
    let curve = Attribute::new(AttributeType::EcParams, Curve::P256.ec_params());
    let request = GenerateKeyPair {
        mechanism: plain(Mechanism::EcKeyPairGen),
        public: Some(Template::default().with(curve)),
        private: Some(flags(&[(AttributeType::AlwaysAuthenticate, true)])),
    };
    let Answer::PairMade(pair) = it.ask(Ask::GenerateKeyPair(request)) else { panic!("no pair") };

    assert_eq!(it.discard(&pair.private.unwrap().object.unwrap()), FollowUp::Write);
}

#[test]
fn only_the_own_login_discards_a_key_and_only_a_destroyable_one() {
    let mut it = Fixture::new();
    let (key, fixed) = (it.key(&[]), it.key(&[(AttributeType::Destroyable, false)]));
    let mut other = it.hsm.log_in("app", Role::CryptoUser);

    expect_error(other.ask(&mut it.hsm, Ask::DiscardObject(key)), Error::SessionKeyVoid);
    expect_error(it.ask(Ask::DiscardObject(fixed)), Error::ActionProhibited);
    assert_eq!(it.round(), 0);
}

#[test]
fn a_suspended_login_resumes_without_a_write_and_ends_after_its_grace_period() {
    let mut it = Fixture::new();
    let entries = it.hsm.log.len();
    for _ in 0..30 {
        it.suspend();
        assert!(it.client.caller.log_in.is_none());
        it.wait(limits::SUSPENDED_LOG_IN_MS - 1);
        assert_eq!(it.round(), 0);

        let resumed = granted(it.ask(Ask::LogIn(credentials("app", PASSWORD))));
        assert_eq!(resumed.log_in, it.ticket.log_in);
    }
    it.wait(limits::SUSPENDED_LOG_IN_MS);
    assert_eq!((it.round(), it.hsm.log.len()), (0, entries));

    it.suspend();
    it.wait(limits::SUSPENDED_LOG_IN_MS);
    assert_eq!(it.round(), 1);
    assert!(it.thief().is_none());
}

#[test]
fn only_the_same_client_with_the_same_valid_password_resumes_a_login_in_time() {
    fn same() -> LogIn {
        credentials("app", PASSWORD)
    }
    let cases: [fn(&mut Fixture) -> LogIn; 7] = [
        |_| credentials("app", "a-wrong-password"),
        |_| credentials("other", PASSWORD),
        |_| LogIn { client: vec![8; 16], ..same() },
        |it| {
            it.client.caller.certificate = None;
            it.hsm.log_in("app", Role::CryptoUser);
            same()
        },
        |it| {
            it.wait(limits::SUSPENDED_LOG_IN_MS);
            same()
        },
        |it| {
            it.hsm.reader.end_suspensions();
            same()
        },
        |it| {
            let LogIn { user, role, .. } = same();
            let password = "the-new-password".to_owned();
            let present = String::new();
            it.as_admin(Ask::ChangePassword(ChangePassword { user, role, password, present }));
            same()
        },
    ];

    for (number, prepare) in cases.into_iter().enumerate() {
        let mut it = Fixture::new();
        it.hsm.create_user("other", Role::CryptoUser);
        connect(&it.hsm).ask(&mut it.hsm, Ask::LogIn(credentials("other", PASSWORD)));
        it.suspend();

        let request = prepare(&mut it);
        let answer = it.ask(Ask::LogIn(request));
        let is_resumed = matches!(answer, Answer::LoggedIn(new) if new.log_in == it.ticket.log_in);
        assert!(!is_resumed, "case {number}");

        it.wait(limits::SUSPENDED_LOG_IN_MS);
        assert_eq!([it.round(), it.round()], [1, 0], "case {number}");
        assert!(it.thief().is_none(), "case {number}");
    }
}

#[test]
fn a_locked_user_does_not_resume_a_login() {
    let mut it = Fixture::new();
    for number in 0..limits::LOCK_AFTER_FAILURES {
        let mut guesser = it.hsm.connect();
        guesser.caller.certificate = Some([6; 32]);
        it.wait(3_000);
        guesser.ask(&mut it.hsm, Ask::LogIn(credentials("app", &format!("a-guess-{number}"))));
    }

    it.suspend();
    expect_error(it.ask(Ask::LogIn(credentials("app", PASSWORD))), Error::UserLocked);
}
