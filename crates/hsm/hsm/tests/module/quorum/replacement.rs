//! One approval for replacing an HSM.

use casemate_hsm::limits;
use casemate_protocol::messages::{Ask, HsmReplacement, JoinRequest, QuorumAsk, RemoveHsm};
use casemate_protocol::quorum::{REPLACEMENT_SECONDS, Service};
use casemate_protocol::{Error, Role};

use super::{Fixture, quorum, set_value};

const TWO: [&str; 2] = ["admin", "second"];

fn replace(old: &JoinRequest, new: &JoinRequest) -> Ask {
    let request = HsmReplacement { old: old.hsm.clone(), new: Some(new.clone()) };
    quorum(QuorumAsk::ApproveReplacement(Box::new(request)))
}

fn remove(hsm: &JoinRequest) -> Ask {
    Ask::RemoveHsm(RemoveHsm { hsm: hsm.hsm.clone() })
}

impl Fixture {
    fn add(&self, hsm: &JoinRequest) -> Ask {
        Ask::AddHsm(self.hsm.admission(hsm, 60))
    }

    /// Two further members, and two HSMs that ask to join.
    fn with_members() -> (Self, [JoinRequest; 4]) {
        let mut fixture = Self::new();
        let hsms = [2, 3, 4, 5].map(|number| fixture.hsm.new_joiner(number).request().unwrap());
        for member in &hsms[..2] {
            fixture.done("admin", fixture.add(member), &[]);
        }
        (fixture, hsms)
    }

    fn approve(&mut self, old: &JoinRequest, new: &JoinRequest) {
        self.done("admin", set_value(Service::Cluster, 2), &[]);
        let approval = self.bound("admin", replace(old, new), &TWO);
        self.done("admin", replace(old, new), &[&approval]);
    }
}

#[test]
fn one_approval_covers_both_steps_in_order_and_nothing_else() {
    let (mut fixture, [old, member, new, stranger]) = Fixture::with_members();
    fixture.approve(&old, &new);
    fixture.hsm = fixture.hsm.restart(true);
    for ask in [remove(&old), fixture.add(&stranger), replace(&member, &new)] {
        fixture.refused("admin", ask, &[], Error::QuorumRequired);
    }
    fixture.refused("second", fixture.add(&new), &[], Error::QuorumRequired);
    // The command is repeated after its first step failed.
    fixture.done("admin", replace(&old, &new), &[]);
    fixture.done("admin", fixture.add(&new), &[]);
    for ask in [remove(&member), remove(&new)] {
        fixture.refused("admin", ask, &[], Error::QuorumRequired);
    }
    fixture.done("admin", remove(&old), &[]);
}

#[test]
fn in_a_full_cluster_the_old_hsm_goes_first() {
    let (mut fixture, [old, _, new, _]) = Fixture::with_members();
    for number in (10..).take(limits::HSMS_MAX - 3) {
        let member = fixture.hsm.new_joiner(number).request().unwrap();
        fixture.done("admin", fixture.add(&member), &[]);
    }
    fixture.approve(&old, &new);
    fixture.refused("admin", fixture.add(&new), &[], Error::HsmLimit);
    fixture.done("admin", remove(&old), &[]);
    fixture.done("admin", fixture.add(&new), &[]);
}

#[test]
fn a_replacement_from_before_the_quorum_is_not_approved() {
    let (mut fixture, [old, _, new, _]) = Fixture::with_members();
    fixture.done("admin", replace(&old, &new), &[]);
    fixture.done("admin", set_value(Service::User, 2), &[]);
    fixture.refused("admin", fixture.add(&new), &[], Error::QuorumRequired);
}

#[test]
fn time_deletion_and_a_higher_value_each_cancel_a_replacement() {
    let cancellations: [fn(&mut Fixture); 3] = [
        |fixture| {
            fixture.hsm.now.0 += REPLACEMENT_SECONDS * 1_000;
            fixture.connections.insert("admin", fixture.hsm.log_in("admin", Role::Admin));
        },
        |fixture| drop(fixture.done("admin", quorum(QuorumAsk::DeleteTokens(false)), &[])),
        |fixture| {
            let approval = fixture.bound("admin", set_value(Service::Cluster, 3), &TWO);
            fixture.done("admin", set_value(Service::Cluster, 3), &[&approval]);
        },
    ];
    for cancel in cancellations {
        let (mut fixture, [old, _, new, _]) = Fixture::with_members();
        fixture.approve(&old, &new);
        cancel(&mut fixture);
        fixture.refused("admin", fixture.add(&new), &[], Error::QuorumRequired);
    }
}
