//! Keys that one approval opens for many operations.

use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, Empty, KeyOpening, QuorumAsk, Verify,
};
use casemate_protocol::quorum::{
    OPENING_MINUTES_MAX, OPENING_OPERATIONS_MAX, OPENINGS_PER_USER_MAX, Service, Statement,
};
use casemate_protocol::{AttributeType, Error, Mechanism, Role};

use super::keys::{TWO, operation, share, sign, with_flag, wrap};
use super::{Fixture, quorum, refusal};
use crate::one_hsm::PASSWORD;

fn open(key: u64, user: &str, operations: u64, minutes: u64) -> Ask {
    quorum(QuorumAsk::OpenKey(KeyOpening { key, user: user.to_owned(), operations, minutes }))
}

impl Fixture {
    #[track_caller]
    fn open(&mut self, key: u64, user: &str, operations: u64) {
        let ask = open(key, user, operations, 5);
        let approval = self.bound("app", ask.clone(), &TWO);
        self.done("app", ask, &[&approval]);
    }

    fn operations_left(&mut self) -> Vec<u64> {
        let listed = self.done("admin", quorum(QuorumAsk::ListTokens(Empty {})), &[]);
        let Answer::QuorumTokens(list) = listed else { panic!() };
        list.openings.iter().map(|opening| opening.operations).collect()
    }
}

#[test]
fn approvers_sign_the_exact_terms_of_an_opening() {
    let mut fixture = Fixture::new();
    let key = fixture.key("bob", 0, 2);
    let ask = open(key, "bob", 3, 5);
    let approval = fixture.bound("app", ask.clone(), &TWO);
    assert_eq!(
        Statement::decode(&approval.statement).unwrap().command,
        format!("open-key 0x{key:016x} to bob for 3 operations within 5 minutes")
    );
    for other in [open(key, "app", 3, 5), open(key, "bob", 4, 5), open(key, "bob", 3, 6), sign(key)]
    {
        fixture.refused("app", other, &[&approval], Error::QuorumTokenBound);
    }
    let unbound = fixture.approval("app", Service::KeyUsage, key, &TWO);
    fixture.refused("app", ask.clone(), &[&unbound], Error::QuorumTokenUnbound);
    let alone = fixture.signed(approval.statement.clone(), &["app"]);
    fixture.refused("app", ask.clone(), &[&alone], Error::ApprovalsMissing(2));
    fixture.done("app", ask.clone(), &[&approval]);
    fixture.refused("app", ask, &[&approval], Error::QuorumTokenUsed);
}

#[test]
fn an_opening_is_for_one_user_and_one_key_and_only_for_its_use() {
    let mut fixture = Fixture::new();
    let [key, other] = [(); 2].map(|()| fixture.key("bob", 2, 2));
    let plain = fixture.key("", 0, 0);
    fixture.open(key, "app", 9);
    fixture.done("app", sign(key), &[]);
    fixture.refused("bob", sign(key), &[], Error::QuorumRequired);
    for ask in [
        sign(other),
        wrap(plain, key),
        wrap(key, plain),
        share(key, "carol", true),
        Ask::SetAttributes(with_flag(key, AttributeType::Encrypt, false)),
        open(key, "app", 9, 5),
    ] {
        fixture.refused("app", ask, &[], Error::QuorumRequired);
    }
    assert_eq!(fixture.operations_left(), [8]);
}

#[test]
fn races_and_failures_are_counted_and_retries_are_not() {
    let mut fixture = Fixture::new();
    let key = fixture.key("bob", 0, 2);
    fixture.open(key, "bob", 3);
    let operation = Some(operation(key, Mechanism::AesCmac, &[0; 16]));
    let guess = Ask::Verify(Verify { operation, signature: vec![0; 16].into() });
    fixture.refused("bob", guess, &[], Error::SignatureInvalid);
    fixture.done("bob", sign(key), &[]);
    let retried = fixture.connections["bob"].begin_again(&fixture.hsm, fixture.sequence, sign(key));
    assert_eq!(refusal(&fixture.finish(retried)), None);
    assert_eq!(fixture.operations_left(), [1]);

    let [first, second] = [(); 2].map(|()| fixture.begin("bob", sign(key), &[]));
    assert!(matches!(fixture.finish(second).answer, Some(Answer::Data(_))));
    assert_eq!(refusal(&fixture.finish(first)), Some(Error::QuorumRequired));
    assert_eq!(fixture.operations_left(), [0; 0]);
    let Answer::AuditLog(log) = fixture.done("admin", Ask::ReadAuditLog(0), &[]) else { panic!() };
    let [.., opened, _, _, last, _] = &log.entries[..] else { panic!() };
    assert!(opened.target.ends_with("3 operations within 5 minutes; approved by app, bob"));
    assert_eq!(last.target, format!("sign 0x{key:016x}; approved by open-key, 0 operations left"));
}

#[test]
fn time_closing_unsharing_and_a_password_reset_each_end_an_opening() {
    let ends: [fn(&mut Fixture, u64); 4] = [
        |fixture, _| fixture.hsm.now.0 += 1,
        |fixture, key| drop(fixture.done("bob", quorum(QuorumAsk::CloseKey(key)), &[])),
        |fixture, key| {
            for shared in [false, true] {
                let approval = fixture.approval("app", Service::KeyManagement, key, &TWO);
                fixture.done("app", share(key, "carol", shared), &[&approval]);
            }
        },
        |fixture, _| {
            let (user, password) = ("carol".to_owned(), PASSWORD.to_owned());
            let role = Role::CryptoUser.number();
            let reset = ChangePassword { user, role, password, ..ChangePassword::default() };
            fixture.done("admin", Ask::ChangePassword(reset), &[]);
            fixture.connections.insert("carol", fixture.hsm.log_in("carol", Role::CryptoUser));
        },
    ];
    for end in ends {
        let mut fixture = Fixture::new();
        let key = fixture.key("bob,carol", 0, 2);
        fixture.open(key, "carol", 9);
        fixture.hsm.now.0 += 5 * 60_000 - 1;
        fixture.done("carol", sign(key), &[]);
        end(&mut fixture, key);
        fixture.refused("carol", sign(key), &[], Error::QuorumRequired);
        assert_eq!(fixture.operations_left(), [0; 0]);
    }
}

#[test]
fn the_count_survives_the_log_and_a_snapshot() {
    for snapshot in [false, true] {
        let mut fixture = Fixture::new();
        let key = fixture.key("bob", 0, 2);
        fixture.open(key, "bob", 2);
        fixture.done("bob", sign(key), &[]);
        let mut restarted = fixture.hsm.restart(snapshot);
        assert_eq!(restarted.state_hash(), fixture.hsm.state_hash());
        fixture.hsm = restarted;
        fixture.done("bob", sign(key), &[]);
        fixture.refused("bob", sign(key), &[], Error::QuorumRequired);
    }
}

#[test]
fn invalid_openings_are_refused_before_anybody_signs() {
    let mut fixture = Fixture::new();
    let (key, unguarded) = (fixture.key("bob", 0, 2), fixture.key("bob", 2, 0));
    for ask in [
        open(unguarded, "bob", 1, 1),
        open(key, "carol", 1, 1),
        open(key, "admin", 1, 1),
        open(key, "bob", 0, 1),
        open(key, "bob", 1, 0),
        open(key, "bob", OPENING_OPERATIONS_MAX + 1, 1),
        open(key, "bob", 1, OPENING_MINUTES_MAX + 1),
    ] {
        fixture.refused("app", ask, &[], Error::KeyOpeningInvalid);
    }
    for ask in [open(key, "bob", 1, 1), quorum(QuorumAsk::CloseKey(key))] {
        fixture.refused("carol", ask.clone(), &[], Error::KeyHandleInvalid);
        fixture.refused("admin", ask, &[], Error::RoleRefused);
    }
    for _ in 0..OPENINGS_PER_USER_MAX {
        let other = fixture.key("bob", 0, 2);
        fixture.open(other, "bob", 1);
    }
    let approval = fixture.bound("app", open(key, "bob", 1, 1), &TWO);
    fixture.refused("app", open(key, "bob", 1, 1), &[&approval], Error::KeyOpeningLimit);
    fixture.hsm.now.0 += 5 * 60_000;
    fixture.done("app", open(key, "bob", 1, 1), &[&approval]);
}
