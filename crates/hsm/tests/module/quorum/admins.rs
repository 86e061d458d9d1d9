//! The quorums of admins.

use casemate_crypto::hybrid;
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ChangeSettings, ChangeUserKeys, CreateUser, Empty, JoinPolicy,
    NamedUser, QuorumAsk, RemoveHsm, RenewCertificate, TokenRequest,
};
use casemate_protocol::quorum::{Service, Statement, TOKENS_PER_USER_MAX};
use casemate_protocol::{Error, Role, statements};

use super::{ADMINS, Key, Scene, change_keys, keys_of, quorum, refusal, role_of, set_value};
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
        authorization: Some(hsm.word(ends, &statement)),
        ..request
    })
}

#[test]
fn one_admin_has_no_route_to_other_users_or_their_keys() {
    let mut scene = Scene::two_of_three();
    let own_key = Key::ec();
    let joining = scene.hsm.newcomer(2).request().unwrap();
    let policy = Some(JoinPolicy::Approved as u32);
    let recipients = vec![recipient(&hybrid::PrivateKey::generate().unwrap())];
    let routes = [
        create("accomplice", Role::Admin),
        create("helper", Role::CryptoUser),
        reset("app"),
        reset("second"),
        delete("bob"),
        change_keys(scene.registration("admin", "second", &own_key)),
        change_keys(scene.registration("admin", "app", &own_key)),
        change_keys(scene.registration("admin", "admin", &own_key)),
        change_keys(ChangeUserKeys { mfa: Some(Vec::new()), ..keys_of("app") }),
        set_value(Service::User, 1),
        quorum(QuorumAsk::SetLifetime(86_400)),
        Ask::AddHsm(scene.hsm.admission(&joining, 60)),
        Ask::NameRecipients(naming(&scene.hsm, recipients)),
        replace_trust_anchor(&scene.hsm),
        scene.hsm.signed_policy(ChangeSettings { join_policy: policy, ..Default::default() }),
        Ask::ChangeSettings(ChangeSettings { audit_key_use: Some(false), ..Default::default() }),
    ];
    for route in &routes {
        let alone = scene.bound("admin", route.clone(), &["admin"]);
        scene.refused("admin", route.clone(), &[&alone], Error::ApprovalsMissing(2));
    }
    // Changing one's own password impersonates nobody.
    scene.done("app", reset("app"), &[]);
}

#[test]
fn a_token_bound_to_an_hsm_outlasts_the_customers_signature() {
    let mut scene = Scene::new();
    scene.done("admin", set_value(Service::Cluster, 2), &[]);
    let [joining, other] = [2, 3].map(|number| scene.hsm.newcomer(number).request().unwrap());
    let approval = scene.bound("admin", Ask::AddHsm(scene.hsm.admission(&joining, 60)), &TWO);
    scene.hsm.now.0 += 120_000;
    let [right, wrong] = [&joining, &other].map(|hsm| Ask::AddHsm(scene.hsm.admission(hsm, 60)));
    scene.refused("admin", wrong, &[&approval], Error::QuorumTokenBound);
    scene.done("admin", right, &[&approval]);

    let remove = Ask::RemoveHsm(RemoveHsm { hsm: joining.hsm });
    let removal = scene.bound("admin", remove.clone(), &TWO);
    scene.done("admin", remove, &[&approval, &removal]);
}

#[test]
fn each_invalid_token_is_refused_with_its_cause() {
    let mut scene = Scene::two_of_three();
    let valid = scene.approval("admin", Service::User, 0, &TWO);
    let statement = || valid.statement.clone();
    let mut forged = valid.clone();
    forged.signatures[1] = Key::ec().sign("second", &valid.statement);
    let mut renamed = valid.clone();
    renamed.signatures[1] = scene.keys["admin"].sign("third", &valid.statement);
    let mut later = Statement::decode(&valid.statement).unwrap();
    later.expires_ms += 1;
    let cases = [
        (scene.signed(statement(), &[]), Error::ApprovalsMissing(2)),
        (scene.signed(statement(), &["admin", "admin"]), Error::ApproverRepeated(2)),
        (scene.signed(statement(), &["admin", "app"]), Error::ApproverUnknown(2)),
        (forged, Error::ApprovalInvalid(2)),
        (renamed, Error::ApprovalInvalid(2)),
        (scene.signed(later.encode(), &TWO), Error::QuorumTokenUnknown),
        (scene.signed(vec![1, 2, 3], &TWO), Error::QuorumTokenUnknown),
        (scene.approval("admin", Service::Cluster, 0, &TWO), Error::QuorumTokenMismatch),
        (scene.approval("second", Service::User, 0, &TWO), Error::QuorumTokenForeign),
    ];
    for (approval, cause) in cases {
        scene.refused("admin", delete("bob"), &[&approval], cause);
    }
    scene.refused("admin", delete("bob"), &[&valid; 9], Error::MessageTooLarge);
    scene.done("admin", delete("bob"), &[&valid]);
    scene.refused("admin", delete("carol"), &[&valid], Error::QuorumTokenUsed);

    let deleted = scene.approval("admin", Service::User, 0, &TWO);
    let deletion = scene.approval("third", Service::Quorum, 0, &TWO);
    scene.done("third", quorum(QuorumAsk::DeleteTokens(true)), &[&deletion]);
    scene.refused("admin", delete("carol"), &[&deleted], Error::QuorumTokenUnknown);
    let expired = scene.approval("admin", Service::User, 0, &TWO);
    scene.hsm.now.0 += 600_000;
    scene.refused("admin", delete("carol"), &[&expired], Error::QuorumTokenExpired);
}

#[test]
fn a_bound_token_allows_only_its_command_and_the_audit_log_names_the_approvers() {
    let mut scene = Scene::two_of_three();
    let bound = scene.bound("admin", create("dave", Role::CryptoUser), &["third", "second"]);
    assert_eq!(
        Statement::decode(&bound.statement).unwrap().command,
        "create-user crypto-user:dave"
    );
    for other in [create("dave", Role::Admin), create("eve", Role::CryptoUser), reset("app")] {
        scene.refused("admin", other, &[&bound], Error::QuorumTokenBound);
    }
    scene.done("admin", create("dave", Role::CryptoUser), &[&bound]);
    let Answer::AuditLog(log) = scene.done("admin", Ask::ReadAuditLog(0), &[]) else { panic!() };
    let [.., refused, done] = &log.entries[..] else { panic!() };
    assert_eq!(refused.error, Error::QuorumTokenBound.code().0);
    assert_eq!(done.target, "crypto-user:dave; approved by third, second");
}

#[test]
fn a_token_is_used_once_by_racing_commands_and_not_by_a_retry_or_a_failure() {
    let mut scene = Scene::two_of_three();
    let approval = scene.approval("admin", Service::User, 0, &TWO);
    let first = scene.begin("admin", delete("bob"), &[&approval]);
    let second = scene.begin("admin", delete("carol"), &[&approval]);
    assert_eq!(refusal(&scene.finish(second)), None);
    assert_eq!(refusal(&scene.retry("admin", delete("carol"), &approval)), None);
    assert_eq!(refusal(&scene.finish(first)), Some(Error::QuorumTokenUsed));

    let approval = scene.approval("admin", Service::Quorum, 0, &TWO);
    scene.refused("admin", set_value(Service::User, 0), &[&approval], Error::QuorumValueInvalid);
    scene.done("admin", set_value(Service::User, 1), &[&approval]);
}

#[test]
fn apply_decides_by_the_quorum_at_its_index() {
    let mut scene = Scene::new();
    let early = scene.begin("admin", reset("app"), &[]);
    scene.done("second", set_value(Service::User, 2), &[]);
    assert_eq!(refusal(&scene.finish(early)), Some(Error::QuorumRequired));

    let approval = scene.approval("admin", Service::User, 0, &["admin", "third"]);
    let pending = scene.begin("admin", reset("app"), &[&approval]);
    let removal = scene.approval("second", Service::User, 0, &TWO);
    scene.done("second", delete("third"), &[&removal]);
    assert_eq!(refusal(&scene.finish(pending)), Some(Error::ApproverUnknown(2)));
}

#[test]
fn a_low_value_is_no_way_around_a_higher_one() {
    let mut scene = Scene::new();
    scene.done("admin", set_value(Service::Cluster, 3), &[]);
    scene.done("admin", set_value(Service::User, 2), &[]);
    let two = scene.approval("admin", Service::User, 0, &TWO);
    scene.refused("admin", create("fourth", Role::Admin), &[&two], Error::ApprovalsMissing(3));
    scene.done("admin", create("dave", Role::CryptoUser), &[&two]);
    let two = scene.approval("admin", Service::Quorum, 0, &TWO);
    scene.refused("admin", set_value(Service::Cluster, 2), &[&two], Error::ApprovalsMissing(3));
}

#[test]
fn no_change_leaves_fewer_approvers_than_a_value() {
    let mut scene = Scene::new();
    scene.done("admin", create("unregistered", Role::Admin), &[]);
    scene.refused("admin", set_value(Service::User, 4), &[], Error::QuorumValueInvalid);
    scene.refused("app", set_value(Service::User, 2), &[], Error::RoleRefused);
    scene.done("admin", set_value(Service::Quorum, 3), &[]);
    let approval = scene.approval("admin", Service::User, 0, &ADMINS);
    let deregister = change_keys(ChangeUserKeys { quorum: Some(Vec::new()), ..keys_of("third") });
    for change in [delete("third"), deregister] {
        scene.refused("admin", change, &[&approval], Error::TooFewApprovers);
    }
}

#[test]
fn a_key_is_registered_under_one_name_and_only_by_its_holder() {
    let mut scene = Scene::new();
    let (key, taken) = (Key::rsa(), scene.keys.remove("admin").unwrap());
    let duplicate = scene.registration("third", "third", &taken);
    scene.refused("third", change_keys(duplicate), &[], Error::ApproverKeyInUse);
    let valid = scene.registration("third", "third", &key);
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
        scene.refused("third", change_keys(change), &[], cause);
    }
    let for_another = scene.registration("app", "bob", &key);
    scene.refused("app", change_keys(for_another), &[], Error::RoleRefused);
    scene.done("third", change_keys(valid.clone()), &[]);
    scene.refused("third", change_keys(valid.clone()), &[], Error::QuorumTokenUsed);
    let stolen_login = ChangeUserKeys { present: "not the password".to_owned(), ..valid };
    scene.refused("third", change_keys(stolen_login), &[], Error::PasswordIncorrect);

    scene.keys.insert("third", key);
    scene.done("admin", set_value(Service::User, 2), &[]);
    let approval = scene.approval("admin", Service::User, 0, &["second", "third"]);
    scene.done("admin", delete("bob"), &[&approval]);
}

#[test]
fn tokens_and_values_survive_the_log_and_a_snapshot() {
    for snapshot in [false, true] {
        let mut scene = Scene::two_of_three();
        let [used, unused] = [(); 2].map(|()| scene.approval("admin", Service::User, 0, &TWO));
        scene.done("admin", delete("bob"), &[&used]);
        let mut restarted = scene.hsm.restart(snapshot);
        assert_eq!(restarted.state_hash(), scene.hsm.state_hash());
        scene.hsm = restarted;
        scene.refused("admin", delete("carol"), &[&used], Error::QuorumTokenUsed);
        scene.done("admin", delete("carol"), &[&unused]);
    }
}

#[test]
fn one_user_cannot_exhaust_the_tokens_of_another() {
    let mut scene = Scene::new();
    for _ in 0..TOKENS_PER_USER_MAX {
        scene.token("app", Service::User, 0);
    }
    let request = TokenRequest { service: Service::User.number(), ..TokenRequest::default() };
    let one_more = quorum(QuorumAsk::GenerateToken(request));
    scene.refused("app", one_more.clone(), &[], Error::QuorumTokenLimit);
    scene.refused("app", quorum(QuorumAsk::DeleteTokens(true)), &[], Error::RoleRefused);
    scene.done("admin", one_more.clone(), &[]);
    scene.hsm.now.0 += 600_000;
    scene.done("app", one_more, &[]);
    let listed = scene.done("admin", quorum(QuorumAsk::ListTokens(Empty {})), &[]);
    assert!(matches!(listed, Answer::QuorumTokens(list) if list.tokens.len() == 1));
}
