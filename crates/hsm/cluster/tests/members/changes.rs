//! Membership changes: learners, voters, the leader itself, and a member that never learns of its removal.

use std::collections::BTreeSet;

use casemate_cluster::{Changed, MembershipError, Wanted};

use super::*;

/// The membership 1 to 3, without `removed`.
pub(crate) fn without(removed: u64) -> Wanted {
    let left: Vec<u64> = (1..=3).filter(|node| *node != removed).collect();
    wanted(&left, &left)
}

pub(crate) fn wanted(members: &[u64], voters: &[u64]) -> Wanted {
    Wanted {
        members: members.iter().map(|node| (*node, member(*node))).collect(),
        voters: voters.iter().copied().collect(),
    }
}

impl Bench {
    pub(crate) fn reconfigure(
        &self,
        through: u64,
        wanted: &Wanted,
    ) -> Result<Option<Changed>, MembershipError> {
        let (sender, receiver) = channel();
        self.cluster(through).reconfigure(wanted.clone(), move |changed| {
            let _sent = sender.send(changed).is_ok();
        });
        receive(&receiver)
    }

    /// Reconfigures through the current leader until the membership matches.
    pub(crate) fn reach(&self, wanted: &Wanted) {
        until("the members that are wanted", || {
            self.reconfigure(self.leader(), wanted) == Ok(None)
        });
    }

    fn voters(&self, of: u64) -> BTreeSet<u64> {
        let members = self.cluster(of).status().members;
        members.into_iter().filter(|one| one.voter).map(|one| one.node).collect()
    }
}

#[test]
fn a_learner_replicates_and_replaces_a_removed_voter() {
    let mut bench = Bench::new(3);
    bench.open(4, StartMode::Joining);
    bench.reach(&wanted(&[1, 2, 3, 4], &[1, 2, 3]));
    bench.write(4, "through the learner");
    bench.expect_equal(2);
    assert_eq!(bench.voters(4), [1, 2, 3].into());
    let removed = bench.follower();
    let left: Vec<u64> = (1..=4).filter(|node| *node != removed).collect();
    bench.reach(&wanted(&left, &left));
    bench.kill(removed);
    // Two of the remaining three form a majority only if the learner was promoted.
    let third = *left.iter().find(|node| **node != bench.leader() && **node != 4).unwrap();
    bench.kill(third);
    bench.write(4, "by the leader and the promoted learner");
}

/// The maximum cluster size.
#[test]
fn seven_voters_replicate_to_twenty_eight_members() {
    let mut bench = Bench::new(7);
    let all: Vec<u64> = (1..=28).collect();
    all.iter()
        .filter(|node| **node > 7)
        .for_each(|node| bench.open(*node, StartMode::Joining));
    bench.reach(&wanted(&all, &all[..7]));
    bench.write(28, "through the last learner");
    bench.expect_equal(2);
    let leader = bench.leader();
    bench.kill(leader);
    bench.write(27, "under the next leader");
    bench.expect_equal(3);
    assert_eq!(bench.voters(28), (1..=7).collect());
}

/// Killed after creating its first segment, and before the mark.
#[test]
fn a_member_killed_during_its_first_write_can_join() {
    let mut bench = Bench::new(1);
    bench.open(2, StartMode::Joining);
    bench.kill(2);
    let disk = bench.disks[&2].clone();
    disk.remove("mark").unwrap();
    disk.edit("log-0000000000000001", |bytes| bytes.truncate(28));
    bench.join(2);
    bench.write(2, "all the same");
}

#[test]
fn a_removed_leader_steps_down_and_the_others_continue() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let leader = bench.leader();
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let left = wanted(&others, &others);
    until("the leader is removed", || {
        drop(bench.reconfigure(bench.leader(), &left));
        others.contains(&bench.leader())
    });
    bench.reach(&left);
    until("the old leader steps down", || !bench.cluster(leader).status().leads);
    bench.write(others[0], "after");
    bench.write(others[1], "after that");
    assert!(!bench.names(leader).has("after"));
}

/// It keeps campaigning with ever higher terms. If the others adopted them, elections would never end.
#[test]
fn a_member_unaware_of_its_removal_does_not_disrupt_writes() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let removed = bench.follower();
    bench.network.isolate(removed, 3);
    let others: Vec<u64> = (1..=3).filter(|node| *node != removed).collect();
    bench.reach(&wanted(&others, &others));
    bench.write(others[0], "without it");
    bench.network.heal();
    let term = |node: u64| bench.cluster(node).status().term;
    until("the removed member's term runs ahead", || term(removed) > term(bench.leader()) + 4);
    bench.write(others[1], "after");
    assert!(!bench.names(removed).has("after"));
}
