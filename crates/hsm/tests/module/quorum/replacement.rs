//! One approval for replacing an HSM.

use casemate_hsm::limits;
use casemate_protocol::messages::{Ask, HsmReplacement, JoinRequest, QuorumAsk, RemoveHsm};
use casemate_protocol::quorum::{REPLACEMENT_SECONDS, Service};
use casemate_protocol::{Error, Role};

use super::{Scene, quorum, set_value};

const TWO: [&str; 2] = ["admin", "second"];

fn replace(old: &JoinRequest, new: &JoinRequest) -> Ask {
    let request = HsmReplacement { old: old.hsm.clone(), new: Some(new.clone()) };
    quorum(QuorumAsk::ApproveReplacement(Box::new(request)))
}

fn remove(hsm: &JoinRequest) -> Ask {
    Ask::RemoveHsm(RemoveHsm { hsm: hsm.hsm.clone() })
}

impl Scene {
    fn add(&self, hsm: &JoinRequest) -> Ask {
        Ask::AddHsm(self.hsm.admission(hsm, 60))
    }

    /// Two further members, and two HSMs that ask to join.
    fn with_members() -> (Self, [JoinRequest; 4]) {
        let mut scene = Self::new();
        let hsms = [2, 3, 4, 5].map(|number| scene.hsm.newcomer(number).request().unwrap());
        for member in &hsms[..2] {
            scene.done("admin", scene.add(member), &[]);
        }
        (scene, hsms)
    }

    fn approve(&mut self, old: &JoinRequest, new: &JoinRequest) {
        self.done("admin", set_value(Service::Cluster, 2), &[]);
        let approval = self.bound("admin", replace(old, new), &TWO);
        self.done("admin", replace(old, new), &[&approval]);
    }
}

#[test]
fn one_approval_covers_both_steps_in_order_and_nothing_else() {
    let (mut scene, [old, member, new, stranger]) = Scene::with_members();
    scene.approve(&old, &new);
    scene.hsm = scene.hsm.restart(true);
    for ask in [remove(&old), scene.add(&stranger), replace(&member, &new)] {
        scene.refused("admin", ask, &[], Error::QuorumRequired);
    }
    scene.refused("second", scene.add(&new), &[], Error::QuorumRequired);
    // The command is repeated after its first step failed.
    scene.done("admin", replace(&old, &new), &[]);
    scene.done("admin", scene.add(&new), &[]);
    for ask in [remove(&member), remove(&new)] {
        scene.refused("admin", ask, &[], Error::QuorumRequired);
    }
    scene.done("admin", remove(&old), &[]);
}

#[test]
fn in_a_full_cluster_the_old_hsm_goes_first() {
    let (mut scene, [old, _, new, _]) = Scene::with_members();
    for number in (10..).take(limits::HSMS_MAX - 3) {
        let member = scene.hsm.newcomer(number).request().unwrap();
        scene.done("admin", scene.add(&member), &[]);
    }
    scene.approve(&old, &new);
    scene.refused("admin", scene.add(&new), &[], Error::HsmLimit);
    scene.done("admin", remove(&old), &[]);
    scene.done("admin", scene.add(&new), &[]);
}

#[test]
fn a_replacement_from_before_the_quorum_is_not_approved() {
    let (mut scene, [old, _, new, _]) = Scene::with_members();
    scene.done("admin", replace(&old, &new), &[]);
    scene.done("admin", set_value(Service::User, 2), &[]);
    scene.refused("admin", scene.add(&new), &[], Error::QuorumRequired);
}

#[test]
fn time_deletion_and_a_higher_value_each_cancel_a_replacement() {
    let cancellations: [fn(&mut Scene); 3] = [
        |scene| {
            scene.hsm.now.0 += REPLACEMENT_SECONDS * 1_000;
            scene.connections.insert("admin", scene.hsm.log_in("admin", Role::Admin));
        },
        |scene| drop(scene.done("admin", quorum(QuorumAsk::DeleteTokens(false)), &[])),
        |scene| {
            let approval = scene.bound("admin", set_value(Service::Cluster, 3), &TWO);
            scene.done("admin", set_value(Service::Cluster, 3), &[&approval]);
        },
    ];
    for cancel in cancellations {
        let (mut scene, [old, _, new, _]) = Scene::with_members();
        scene.approve(&old, &new);
        cancel(&mut scene);
        scene.refused("admin", scene.add(&new), &[], Error::QuorumRequired);
    }
}
