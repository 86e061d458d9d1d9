//! A compromised witness that is the leader: it holds the sealed log and chooses what is appended.
//!
//! It can neither unseal nor forge an entry. It can repeat, drop or reorder entries, or send an old snapshot. The
//! `cluster` crate tests what it can send to an HSM's peer port.

use std::sync::Arc;

use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, CreateUser, Reply};
use prost::Message as _;

use super::one_hsm::{Begun, Hsm, PASSWORD};
use crate::apply::Applier;
use crate::validator::NumberedIdentity;

/// A cluster of two, in which the second HSM has changed its address twice. Also returns those two entries.
fn moved_twice() -> (Hsm, [Vec<u8>; 2]) {
    let mut hsm = Hsm::active();
    let joiner = hsm.new_joiner(2);
    let second = hsm.admit_and_start(&joiner);
    let updates = ["127.0.7.7:2224", "127.0.8.8:2224"].map(|address| {
        let moved = second.moved(address);
        let entry = moved.reader.update(hsm.now).unwrap().unwrap().entry;
        hsm.commit(entry.clone());
        entry
    });
    (hsm, updates)
}

fn address(hsm: &Hsm) -> String {
    hsm.reader.members()[1].peer_address.clone()
}

#[test]
fn replayed_entry_has_no_second_effect() {
    let (mut hsm, [first, second]) = moved_twice();
    assert_eq!(address(&hsm), "127.0.8.8:2224");
    for entry in [&first, &second, &first] {
        let reply = Reply::decode(hsm.commit(entry.clone()).as_slice()).unwrap();
        assert!(matches!(reply.answer, Some(Answer::Done(_))), "the first reply");
        assert_eq!(address(&hsm), "127.0.8.8:2224");
    }
    // Deduplication survives a restart from a snapshot.
    let mut restarted = hsm.restart(true);
    restarted.commit(first.clone());
    hsm.commit(first);
    assert_eq!(address(&restarted), "127.0.8.8:2224");
    assert_eq!(restarted.state_hash(), hsm.state_hash());
}

#[test]
fn dropped_or_reordered_entry_changes_the_log_head() {
    let (hsm, _) = moved_twice();
    let head = |log: &[Vec<u8>]| {
        let mut applier = Applier::new(Arc::clone(&hsm.applier.shared));
        (1..).zip(log).for_each(|(index, entry)| drop(applier.apply(index, entry)));
        (applier.state.index, applier.state.head)
    };
    let genuine = head(&hsm.log);
    assert_eq!(genuine, head(&hsm.log.clone()), "control");
    let last = hsm.log.len() - 1;
    let mut swapped = hsm.log.clone();
    swapped.swap(last - 1, last);
    let mut repeated = hsm.log.clone();
    repeated[last - 1] = repeated[last].clone();
    for forged in [swapped, repeated] {
        let found = head(&forged);
        assert_eq!(found.0, genuine.0);
        assert_ne!(found.1, genuine.1);
    }
    let mut without = hsm.log.clone();
    without.remove(last - 1);
    let fewer = head(&without);
    assert_ne!(fewer.1, head(&hsm.log[..last]).1, "a dropped entry changes the next head");
}

/// An old snapshot would resurrect deleted data, and a partial one would lose the rest.
#[test]
fn old_truncated_or_mixed_snapshot_is_rejected() {
    let mut hsm = Hsm::active();
    let validator = hsm.applier.validator();
    let accepts =
        |chunks: &[Vec<u8>]| validator.check(&mut chunks.iter().cloned().map(Ok), &[]).is_ok();
    let chunks = |hsm: &Hsm| (hsm.applier.snapshot())().collect::<Vec<_>>();
    let old = chunks(&hsm);
    assert!(accepts(&old), "control");
    hsm.create_user("later", Role::CryptoUser);
    assert!(!accepts(&old));
    let new = chunks(&hsm);
    assert!(accepts(&new));
    let mixed = [new.clone(), old].concat();
    let mut damaged = new.clone();
    damaged[0][100] ^= 1;
    for forged in [Vec::new(), mixed, damaged, [new.clone(), new].concat()] {
        assert!(!accepts(&forged));
    }
    let foreign = chunks(&Hsm::active());
    assert!(!accepts(&foreign));
}

/// Raft's membership accompanies a snapshot unsealed, so it is checked against the sealed state.
#[test]
fn snapshot_cannot_add_a_member() {
    let mut hsm = Hsm::active();
    let joiner = hsm.new_joiner(2);
    hsm.admit_and_start(&joiner);
    let validator = hsm.applier.validator();
    let accepts = |members: &[NumberedIdentity]| {
        validator.check(&mut (hsm.applier.snapshot())().map(Ok), members).is_ok()
    };
    let known: Vec<_> = hsm.reader.members().iter().map(|one| (one.node, one.identity)).collect();
    assert!(accepts(&known), "control");
    let (unknown, renumbered) = ((2, [7; 32]), (3, known[1].1));
    for forged in [unknown, renumbered] {
        assert!(!accepts(&[known[0], forged]));
        assert!(!validator.knows(&forged));
    }
}

#[test]
fn entries_are_unreadable_and_foreign_ones_are_rejected() {
    let mut hsm = Hsm::active();
    let mut admin = hsm.log_in("admin", Role::Admin);
    let user = CreateUser {
        user: "eve".to_owned(),
        role: Role::Admin.number(),
        password: PASSWORD.to_owned(),
    };
    let Begun::Proposed(proposal) = admin.begin(&hsm, Ask::CreateUser(user)) else { panic!() };
    let validator = hsm.applier.validator();
    assert!(validator.opens(&proposal.entry));
    let foreign = Hsm::active();
    assert!(!foreign.applier.validator().opens(&proposal.entry));
    assert!(!validator.opens(&foreign.log[0]));
    assert!(!proposal.entry.windows(3).any(|window| window == b"eve"));
}
