//! While a quorum is on, no single admin gains a veto or locks the others out.

use casemate_hsm::limits;
use casemate_protocol::messages::{
    Answer, Ask, ChangeMtls, LogIn, MtlsChange, QuorumAsk, RemoveHsm,
};
use casemate_protocol::quorum::Service;
use casemate_protocol::{Error, Role};

use super::admins::delete;
use super::{ADMINS, Fixture, quorum, set_value};
use crate::one_hsm::{PASSWORD, expect_error};

const OTHERS: [&str; 2] = ["second", "third"];

fn mtls(change: MtlsChange) -> Ask {
    Ask::ChangeMtls(ChangeMtls { change: Some(change) })
}

#[test]
fn whatever_could_block_the_others_needs_approval_under_any_quorum() {
    for on in Service::ADMIN {
        let mut fixture = Fixture::new();
        let joining = fixture.hsm.new_joiner(2).request().unwrap();
        fixture.done("admin", Ask::AddHsm(fixture.hsm.admission(&joining, 60)), &[]);
        fixture.done("admin", set_value(on, 2), &[]);
        fixture.token("second", Service::User, 0);
        let raises = Service::ADMIN.map(|service| set_value(service, 3));
        let routes = raises.into_iter().chain([
            quorum(QuorumAsk::DeleteTokens(true)),
            mtls(MtlsChange::Register(fixture.hsm.ca.der().to_vec())),
            mtls(MtlsChange::Deregister(1)),
            mtls(MtlsChange::Enforce(false)),
            Ask::RemoveHsm(RemoveHsm { hsm: joining.hsm }),
        ]);
        for route in routes {
            let alone = fixture.bound("admin", route.clone(), &["admin"]);
            fixture.refused("admin", route, &[&alone], Error::ApprovalsMissing(2));
        }
        let approval = fixture.bound("second", set_value(Service::User, 3), &OTHERS);
        fixture.done("second", set_value(Service::User, 3), &[&approval]);
    }
}

#[test]
fn a_raise_that_gives_no_veto_needs_only_the_quorum_service() {
    let mut fixture = Fixture::new();
    for service in [Service::Cluster, Service::User, Service::Quorum] {
        fixture.done("admin", set_value(service, 2), &[]);
    }

    // Every admin can already block `cluster` commands, but not yet changes to crypto users.
    let mut fixture = Fixture::new();
    fixture.done("admin", set_value(Service::Cluster, 3), &[]);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    fixture.refused("admin", set_value(Service::Quorum, 3), &[], Error::QuorumRequired);
    let all = fixture.bound("admin", set_value(Service::User, 3), &ADMINS);
    fixture.done("admin", set_value(Service::User, 3), &[&all]);
    fixture.done("admin", set_value(Service::Quorum, 3), &[]);
}

#[test]
fn an_admin_alone_deletes_all_tokens_only_if_they_are_their_own() {
    let mut fixture = Fixture::two_of_three();
    let delete_all = || quorum(QuorumAsk::DeleteTokens(true));
    fixture.token("admin", Service::User, 0);
    fixture.done("admin", delete_all(), &[]);
    let removal = fixture.bound("second", delete("admin"), &OTHERS);
    fixture.refused("admin", delete_all(), &[], Error::QuorumRequired);
    fixture.done("second", delete("admin"), &[&removal]);
}

#[test]
fn the_first_admin_has_no_veto_over_mtls_enforcement() {
    let mut fixture = Fixture::new();
    let ask = || mtls(MtlsChange::Enforce(false));
    fixture.refused("second", ask(), &[], Error::FirstAdminOnly);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let approval = fixture.bound("second", ask(), &OTHERS);
    fixture.done("second", ask(), &[&approval]);
}

#[test]
fn wrong_passwords_lock_no_admin_while_a_quorum_is_on() {
    for (mut fixture, locks) in [(Fixture::new(), true), (Fixture::two_of_three(), false)] {
        let mut log_in = |password: &str| {
            fixture.hsm.now = fixture.hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
            let mut connection = fixture.hsm.connect();
            connection.caller.certificate = Some([5; 32]);
            let (user, password) = ("second".to_owned(), password.to_owned());
            let request = LogIn { user, password, role: Role::Admin.number(), client: vec![7; 16] };
            connection.ask(&mut fixture.hsm, Ask::LogIn(request))
        };
        for _ in 0..limits::LOCK_AFTER_FAILURES {
            expect_error(log_in("wrong password"), Error::PasswordIncorrect);
        }
        let answer = log_in(PASSWORD);
        if locks {
            expect_error(answer, Error::UserLocked);
        } else {
            assert!(matches!(answer, Answer::LoggedIn(_)));
        }
    }
}
