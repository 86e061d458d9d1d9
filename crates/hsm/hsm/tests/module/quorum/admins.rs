//! The quorums of admins.

use casemate_crypto::hybrid;
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ChangeSettings, ChangeUserKeys, CreateUser, Empty, JoinPolicy,
    NamedUser, QuorumAsk, RemoveHsm, RenewCertificate, TokenRequest,
};
use casemate_protocol::quorum::{Service, Statement, TOKENS_PER_USER_MAX};
use casemate_protocol::{Error, Role, statements};

use super::{ADMINS, Fixture, Key, change_keys, keys_of, quorum, refusal, role_of, set_value};
use crate::backup::{naming, recipient};
use crate::one_hsm::{Hsm, PASSWORD};

const TWO: [&str; 2] = ["admin", "second"];

fn create(user: &str, role: Role) -> Ask {
    let (user, password) = (user.to_owned(), PASSWORD.to_owned());
    Ask::CreateUser(CreateUser { user, role: role.number(), password })
}

fn reset(user: &str) -> Ask {
    let (role, password) = (role_of(user).number(), "another password".to_owned());
    let present = PASSWORD.to_owned();
    Ask::ChangePassword(ChangePassword { user: user.to_owned(), role, password, present })
}

pub(super) fn delete(user: &str) -> Ask {
    Ask::DeleteUser(NamedUser { user: user.to_owned(), role: role_of(user).number() })
}

fn replace_trust_anchor(hsm: &Hsm) -> Ask {
    let certificate = casemate_x509::from_pem(&hsm.certificate()).unwrap();
    let request =
        RenewCertificate { certificate, trust_anchor: hsm.ca.der().to_vec(), ..Default::default() };
    let ends = hsm.now.seconds() + 60;
    let statement =
        statements::certificate_renewal(hsm.cluster(), hsm.incarnation(), &request, ends);
    Ask::RenewCertificate(RenewCertificate {
        authorization: Some(hsm.authorization(ends, &statement)),
        ..request
    })
}

#[test]
fn one_admin_has_no_route_to_other_users_or_their_keys() {
    let mut fixture = Fixture::two_of_three();
    let own_key = Key::ec();
    let joining = fixture.hsm.new_joiner(2).request().unwrap();
    let policy = Some(JoinPolicy::Approved as u32);
    let recipients = vec![recipient(&hybrid::PrivateKey::generate().unwrap())];
    let routes = [
        create("accomplice", Role::Admin),
        create("helper", Role::CryptoUser),
        reset("app"),
        reset("second"),
        delete("bob"),
        crate::restriction::restrict("bob"),
        change_keys(fixture.registration("admin", "second", &own_key)),
        change_keys(fixture.registration("admin", "app", &own_key)),
        change_keys(fixture.registration("admin", "admin", &own_key)),
        change_keys(ChangeUserKeys { mfa: Some(Vec::new()), ..keys_of("app") }),
        set_value(Service::User, 1),
        quorum(QuorumAsk::SetLifetime(86_400)),
        Ask::AddHsm(fixture.hsm.admission(&joining, 60)),
        Ask::NameRecipients(naming(&fixture.hsm, recipients)),
        replace_trust_anchor(&fixture.hsm),
        fixture.hsm.signed_policy(ChangeSettings { join_policy: policy, ..Default::default() }),
        Ask::ChangeSettings(ChangeSettings { audit_key_use: Some(false), ..Default::default() }),
    ];
    for route in &routes {
        let alone = fixture.bound("admin", route.clone(), &["admin"]);
        fixture.refused("admin", route.clone(), &[&alone], Error::ApprovalsMissing(2));
    }
    // Changing one's own password impersonates nobody.
    fixture.done("app", reset("app"), &[]);
}

#[test]
fn a_token_bound_to_an_hsm_outlasts_the_customers_signature() {
    let mut fixture = Fixture::new();
    fixture.done("admin", set_value(Service::Cluster, 2), &[]);
    let [joining, other] = [2, 3].map(|number| fixture.hsm.new_joiner(number).request().unwrap());
    let approval = fixture.bound("admin", Ask::AddHsm(fixture.hsm.admission(&joining, 60)), &TWO);
    fixture.hsm.now.0 += 120_000;
    let [right, wrong] = [&joining, &other].map(|hsm| Ask::AddHsm(fixture.hsm.admission(hsm, 60)));
    fixture.refused("admin", wrong, &[&approval], Error::QuorumTokenBound);
    fixture.done("admin", right, &[&approval]);

    let remove = Ask::RemoveHsm(RemoveHsm { hsm: joining.hsm });
    let removal = fixture.bound("admin", remove.clone(), &TWO);
    fixture.done("admin", remove, &[&approval, &removal]);
}

#[test]
fn an_accept_list_needs_the_highest_quorum_for_exactly_that_list() {
    let (mut hsm, [right, wrong]) = crate::custody::with_newer_lists();
    hsm.create_user("app", Role::CryptoUser);
    let mut fixture = Fixture::on(hsm);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let approval = fixture.bound("admin", right.clone(), &TWO);
    fixture.refused("admin", wrong, &[&approval], Error::QuorumTokenBound);
    fixture.done("admin", right, &[&approval]);
}

#[test]
fn each_invalid_token_is_refused_with_its_cause() {
    let mut fixture = Fixture::two_of_three();
    let valid = fixture.approval("admin", Service::User, 0, &TWO);
    let statement = || valid.statement.clone();
    let mut forged = valid.clone();
    forged.signatures[1] = Key::ec().sign("second", &valid.statement);
    let mut renamed = valid.clone();
    renamed.signatures[1] = fixture.keys["admin"].sign("third", &valid.statement);
    let mut later = Statement::decode(&valid.statement).unwrap();
    later.expires_ms += 1;
    let cases = [
        (fixture.signed(statement(), &[]), Error::ApprovalsMissing(2)),
        (fixture.signed(statement(), &["admin", "admin"]), Error::ApproverRepeated(2)),
        (fixture.signed(statement(), &["admin", "app"]), Error::ApproverUnknown(2)),
        (forged, Error::ApprovalInvalid(2)),
        (renamed, Error::ApprovalInvalid(2)),
        (fixture.signed(later.encode(), &TWO), Error::QuorumTokenUnknown),
        (fixture.signed(vec![1, 2, 3], &TWO), Error::QuorumTokenUnknown),
        (fixture.approval("admin", Service::Cluster, 0, &TWO), Error::QuorumTokenMismatch),
        (fixture.approval("second", Service::User, 0, &TWO), Error::QuorumTokenForeign),
    ];
    for (approval, cause) in cases {
        fixture.refused("admin", delete("bob"), &[&approval], cause);
    }
    fixture.refused("admin", delete("bob"), &[&valid; 9], Error::MessageTooLarge);
    fixture.done("admin", delete("bob"), &[&valid]);
    fixture.refused("admin", delete("carol"), &[&valid], Error::QuorumTokenUsed);

    let deleted = fixture.approval("admin", Service::User, 0, &TWO);
    let deletion = fixture.approval("third", Service::Quorum, 0, &TWO);
    fixture.done("third", quorum(QuorumAsk::DeleteTokens(true)), &[&deletion]);
    fixture.refused("admin", delete("carol"), &[&deleted], Error::QuorumTokenUnknown);
    let expired = fixture.approval("admin", Service::User, 0, &TWO);
    fixture.hsm.now.0 += 600_000;
    fixture.refused("admin", delete("carol"), &[&expired], Error::QuorumTokenExpired);
}

#[test]
fn a_bound_token_allows_only_its_command_and_the_audit_log_names_the_approvers() {
    let mut fixture = Fixture::two_of_three();
    let bound = fixture.bound("admin", create("dave", Role::CryptoUser), &["third", "second"]);
    assert_eq!(
        Statement::decode(&bound.statement).unwrap().command,
        "create-user crypto-user:dave"
    );
    for other in [create("dave", Role::Admin), create("eve", Role::CryptoUser), reset("app")] {
        fixture.refused("admin", other, &[&bound], Error::QuorumTokenBound);
    }
    fixture.done("admin", create("dave", Role::CryptoUser), &[&bound]);
    let Answer::AuditLog(log) = fixture.done("admin", Ask::ReadAuditLog(0), &[]) else { panic!() };
    let [.., refused, done] = &log.entries[..] else { panic!() };
    assert_eq!(refused.error, Error::QuorumTokenBound.code().0);
    assert_eq!(done.target, "crypto-user:dave; approved by third, second");
}

#[test]
fn a_token_is_used_once_by_racing_commands_and_not_by_a_retry_or_a_failure() {
    let mut fixture = Fixture::two_of_three();
    let approval = fixture.approval("admin", Service::User, 0, &TWO);
    let first = fixture.begin("admin", delete("bob"), &[&approval]);
    let second = fixture.begin("admin", delete("carol"), &[&approval]);
    assert_eq!(refusal(&fixture.finish(second)), None);
    assert_eq!(refusal(&fixture.retry("admin", delete("carol"), &approval)), None);
    assert_eq!(refusal(&fixture.finish(first)), Some(Error::QuorumTokenUsed));

    let approval = fixture.approval("admin", Service::Quorum, 0, &TWO);
    fixture.refused("admin", set_value(Service::User, 0), &[&approval], Error::QuorumValueInvalid);
    fixture.done("admin", set_value(Service::User, 1), &[&approval]);
}

#[test]
fn apply_decides_by_the_quorum_at_its_index() {
    let mut fixture = Fixture::new();
    let early = fixture.begin("admin", reset("app"), &[]);
    fixture.done("second", set_value(Service::User, 2), &[]);
    assert_eq!(refusal(&fixture.finish(early)), Some(Error::QuorumRequired));

    let approval = fixture.approval("admin", Service::User, 0, &["admin", "third"]);
    let pending = fixture.begin("admin", reset("app"), &[&approval]);
    let removal = fixture.approval("second", Service::User, 0, &TWO);
    fixture.done("second", delete("third"), &[&removal]);
    assert_eq!(refusal(&fixture.finish(pending)), Some(Error::ApproverUnknown(2)));
}

#[test]
fn a_low_value_is_no_way_around_a_higher_one() {
    let mut fixture = Fixture::new();
    fixture.done("admin", set_value(Service::Cluster, 3), &[]);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let two = fixture.approval("admin", Service::User, 0, &TWO);
    fixture.refused("admin", create("fourth", Role::Admin), &[&two], Error::ApprovalsMissing(3));
    fixture.done("admin", create("dave", Role::CryptoUser), &[&two]);
    let two = fixture.approval("admin", Service::Quorum, 0, &TWO);
    fixture.refused("admin", set_value(Service::Cluster, 2), &[&two], Error::ApprovalsMissing(3));
}

#[test]
fn no_change_leaves_fewer_approvers_than_a_value() {
    let mut fixture = Fixture::new();
    fixture.done("admin", create("unregistered", Role::Admin), &[]);
    fixture.refused("admin", set_value(Service::User, 4), &[], Error::QuorumValueInvalid);
    fixture.refused("app", set_value(Service::User, 2), &[], Error::RoleRefused);
    fixture.done("admin", set_value(Service::Quorum, 3), &[]);
    let approval = fixture.approval("admin", Service::User, 0, &ADMINS);
    let deregister = change_keys(ChangeUserKeys { quorum: Some(Vec::new()), ..keys_of("third") });
    for change in [delete("third"), deregister] {
        fixture.refused("admin", change, &[&approval], Error::TooFewApprovers);
    }
}

#[test]
fn a_key_is_registered_under_one_name_and_only_by_its_holder() {
    let mut fixture = Fixture::new();
    let (key, taken) = (Key::rsa(), fixture.keys.remove("admin").unwrap());
    let duplicate = fixture.registration("third", "third", &taken);
    fixture.refused("third", change_keys(duplicate), &[], Error::ApproverKeyInUse);
    let valid = fixture.registration("third", "third", &key);
    let cases = [
        (
            ChangeUserKeys { quorum: Some(Key::ec().spki), ..valid.clone() },
            Error::RegistrationRefused,
        ),
        (
            ChangeUserKeys { quorum: Some(vec![0x30; 44]), ..valid.clone() },
            Error::ApproverKeyInvalid,
        ),
        (ChangeUserKeys { proof: None, ..valid.clone() }, Error::RegistrationRefused),
    ];
    for (change, cause) in cases {
        fixture.refused("third", change_keys(change), &[], cause);
    }
    let for_another = fixture.registration("app", "bob", &key);
    fixture.refused("app", change_keys(for_another), &[], Error::RoleRefused);
    fixture.done("third", change_keys(valid.clone()), &[]);
    fixture.refused("third", change_keys(valid.clone()), &[], Error::QuorumTokenUsed);
    let stolen_login = ChangeUserKeys { present: "not the password".to_owned(), ..valid };
    fixture.refused("third", change_keys(stolen_login), &[], Error::PasswordIncorrect);

    fixture.keys.insert("third", key);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let approval = fixture.approval("admin", Service::User, 0, &["second", "third"]);
    fixture.done("admin", delete("bob"), &[&approval]);
}

#[test]
fn tokens_and_values_survive_the_log_and_a_snapshot() {
    for snapshot in [false, true] {
        let mut fixture = Fixture::two_of_three();
        let [used, unused] = [(); 2].map(|()| fixture.approval("admin", Service::User, 0, &TWO));
        fixture.done("admin", delete("bob"), &[&used]);
        let mut restarted = fixture.hsm.restart(snapshot);
        assert_eq!(restarted.state_hash(), fixture.hsm.state_hash());
        fixture.hsm = restarted;
        fixture.refused("admin", delete("carol"), &[&used], Error::QuorumTokenUsed);
        fixture.done("admin", delete("carol"), &[&unused]);
    }
}

#[test]
fn one_user_cannot_exhaust_the_tokens_of_another() {
    let mut fixture = Fixture::new();
    for _ in 0..TOKENS_PER_USER_MAX {
        fixture.token("app", Service::User, 0);
    }
    let request = TokenRequest { service: Service::User.number(), ..TokenRequest::default() };
    let one_more = quorum(QuorumAsk::GenerateToken(request));
    fixture.refused("app", one_more.clone(), &[], Error::QuorumTokenLimit);
    fixture.refused("app", quorum(QuorumAsk::DeleteTokens(true)), &[], Error::RoleRefused);
    fixture.done("admin", one_more.clone(), &[]);
    fixture.hsm.now.0 += 600_000;
    fixture.done("app", one_more, &[]);
    let listed = fixture.done("admin", quorum(QuorumAsk::ListTokens(Empty {})), &[]);
    assert!(matches!(listed, Answer::QuorumTokens(list) if list.tokens.len() == 1));
}

/// The same happens on a follower that has not applied the new value yet.
#[test]
fn a_command_that_a_new_quorum_overtakes_names_the_token_that_it_needs() {
    let mut fixture = Fixture::new();
    let overtaken = fixture.begin("second", set_value(Service::User, 1), &[]);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let late = fixture.finish(overtaken);
    assert_eq!(refusal(&late), Some(Error::QuorumRequired));
    let early = fixture.ask("second", set_value(Service::User, 1), &[]);
    assert!(early.needed_token.is_some() && late.needed_token == early.needed_token);
}
