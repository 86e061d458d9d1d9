//! Logins with a second factor.

use casemate_protocol::messages::{
    Answer, Approval, Ask, ChangePassword, ChangeUserKeys, Empty, LogIn, LoginChallenge, QuorumAsk,
    Request,
};
use casemate_protocol::quorum::Service;
use casemate_protocol::{Error, Role};

use super::{Fixture, Key, change_keys, keys_of, quorum, refusal};
use crate::one_hsm::PASSWORD;

const ROLE: u32 = Role::CryptoUser.number();

impl Fixture {
    fn with_second_factor(key: &Key) -> Self {
        let mut fixture = Self::new();
        let proof = Some(key.prove(fixture.token("admin", Service::Registration, 0)));
        let change = ChangeUserKeys { mfa: Some(key.spki.clone()), proof, ..keys_of("app") };
        fixture.done("admin", change_keys(change), &[]);
        fixture
    }

    fn challenge(&mut self, user: &str, client: u8) -> Vec<u8> {
        let request =
            LoginChallenge { user: user.to_owned(), role: ROLE, client: vec![client; 16] };
        match self.hsm.connect().ask(&mut self.hsm, quorum(QuorumAsk::LoginChallenge(request))) {
            Answer::Statement(statement) => statement,
            _ => panic!("no challenge"),
        }
    }

    /// Logs `app` in as client 1, and returns the refusal.
    fn log_in(&mut self, password: &str, proof: Option<&Approval>) -> Option<Error> {
        let (user, password) = ("app".to_owned(), password.to_owned());
        let ask = Some(Ask::LogIn(LogIn { user, password, role: ROLE, client: vec![1; 16] }));
        let request =
            Request { ask, approvals: proof.into_iter().cloned().collect(), ..Request::default() };
        let begun = self.hsm.connect().send(&self.hsm, 1, request);
        refusal(&self.finish(begun))
    }
}

#[test]
fn a_login_needs_both_factors() {
    let key = Key::ed25519();
    let mut fixture = Fixture::with_second_factor(&key);
    fixture.refused("app", Ask::ListUsers(Empty {}), &[], Error::TicketInvalid);
    assert_eq!(fixture.log_in(PASSWORD, None), Some(Error::MfaRequired));
    let valid = key.prove(fixture.challenge("app", 1));
    for proof in [
        Key::ec().prove(valid.statement.clone()),
        key.prove(fixture.challenge("app", 2)),
        key.prove(fixture.challenge("nobody", 1)),
    ] {
        assert_eq!(fixture.log_in(PASSWORD, Some(&proof)), Some(Error::MfaRefused));
    }
    assert_eq!(fixture.log_in(PASSWORD, Some(&valid)), None);
    // A password that was just verified takes a shorter path.
    assert_eq!(fixture.log_in(PASSWORD, None), Some(Error::MfaRequired));
    assert_eq!(fixture.log_in("not the password", Some(&valid)), Some(Error::PasswordIncorrect));
    fixture.hsm.now.0 += 600_000;
    assert_eq!(fixture.log_in(PASSWORD, Some(&valid)), Some(Error::MfaRefused));
}

#[test]
fn a_password_reset_keeps_the_second_factor_unless_it_removes_it() {
    let mut fixture = Fixture::with_second_factor(&Key::ec());
    let password = "another password".to_owned();
    let reset =
        ChangePassword { user: "app".to_owned(), role: ROLE, password, present: String::new() };
    fixture.done("admin", Ask::ChangePassword(reset), &[]);
    assert_eq!(fixture.log_in("another password", None), Some(Error::MfaRequired));
    let password = "a third password".to_owned();
    let removal = ChangeUserKeys { mfa: Some(Vec::new()), password, ..keys_of("app") };
    fixture.done("admin", change_keys(removal), &[]);
    assert_eq!(fixture.log_in("a third password", None), None);
}
