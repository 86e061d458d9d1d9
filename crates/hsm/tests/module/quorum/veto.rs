//! While a quorum is on, no single admin gains a veto or locks the others out.

use casemate_hsm::limits;
use casemate_protocol::messages::{
    Answer, Ask, ChangeMtls, LogIn, MtlsChange, QuorumAsk, RemoveHsm,
};
use casemate_protocol::quorum::Service;
use casemate_protocol::{Error, Role};

use super::admins::delete;
use super::{ADMINS, Scene, quorum, set_value};
use crate::one_hsm::{PASSWORD, expect_error};

const OTHERS: [&str; 2] = ["second", "third"];

fn mtls(change: MtlsChange) -> Ask {
    Ask::ChangeMtls(ChangeMtls { change: Some(change) })
}

#[test]
fn whatever_could_block_the_others_needs_approval_under_any_quorum() {
    for on in Service::ADMIN {
        let mut scene = Scene::new();
        let joining = scene.hsm.newcomer(2).request().unwrap();
        scene.done("admin", Ask::AddHsm(scene.hsm.admission(&joining, 60)), &[]);
        scene.done("admin", set_value(on, 2), &[]);
        scene.token("second", Service::User, 0);
        let raises = Service::ADMIN.map(|service| set_value(service, 3));
        let routes = raises.into_iter().chain([
            quorum(QuorumAsk::DeleteTokens(true)),
            mtls(MtlsChange::Register(scene.hsm.ca.der().to_vec())),
            mtls(MtlsChange::Deregister(1)),
            mtls(MtlsChange::Enforce(false)),
            Ask::RemoveHsm(RemoveHsm { hsm: joining.hsm }),
        ]);
        for route in routes {
            let alone = scene.bound("admin", route.clone(), &["admin"]);
            scene.refused("admin", route, &[&alone], Error::ApprovalsMissing(2));
        }
        let approval = scene.bound("second", set_value(Service::User, 3), &OTHERS);
        scene.done("second", set_value(Service::User, 3), &[&approval]);
    }
}

#[test]
fn a_raise_that_gives_no_veto_needs_only_the_quorum_service() {
    let mut scene = Scene::new();
    for service in [Service::Cluster, Service::User, Service::Quorum] {
        scene.done("admin", set_value(service, 2), &[]);
    }

    // Every admin can already block `cluster` commands, but not yet changes to crypto users.
    let mut scene = Scene::new();
    scene.done("admin", set_value(Service::Cluster, 3), &[]);
    scene.done("admin", set_value(Service::User, 2), &[]);
    scene.refused("admin", set_value(Service::Quorum, 3), &[], Error::QuorumRequired);
    let all = scene.bound("admin", set_value(Service::User, 3), &ADMINS);
    scene.done("admin", set_value(Service::User, 3), &[&all]);
    scene.done("admin", set_value(Service::Quorum, 3), &[]);
}

#[test]
fn an_admin_alone_deletes_all_tokens_only_if_they_are_their_own() {
    let mut scene = Scene::two_of_three();
    let delete_all = || quorum(QuorumAsk::DeleteTokens(true));
    scene.token("admin", Service::User, 0);
    scene.done("admin", delete_all(), &[]);
    let removal = scene.bound("second", delete("admin"), &OTHERS);
    scene.refused("admin", delete_all(), &[], Error::QuorumRequired);
    scene.done("second", delete("admin"), &[&removal]);
}

#[test]
fn the_first_admin_has_no_veto_over_mtls_enforcement() {
    let mut scene = Scene::new();
    let ask = || mtls(MtlsChange::Enforce(false));
    scene.refused("second", ask(), &[], Error::FirstAdminOnly);
    scene.done("admin", set_value(Service::User, 2), &[]);
    let approval = scene.bound("second", ask(), &OTHERS);
    scene.done("second", ask(), &[&approval]);
}

#[test]
fn wrong_passwords_lock_no_admin_while_a_quorum_is_on() {
    for (mut scene, locks) in [(Scene::new(), true), (Scene::two_of_three(), false)] {
        let mut log_in = |password: &str| {
            scene.hsm.now = scene.hsm.now.after_ms(limits::ATTEMPT_DELAY_MS_MAX);
            let mut connection = scene.hsm.connect();
            connection.caller.certificate = Some([5; 32]);
            let (user, password) = ("second".to_owned(), password.to_owned());
            let request = LogIn { user, password, role: Role::Admin.number(), client: vec![7; 16] };
            connection.ask(&mut scene.hsm, Ask::LogIn(request))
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
