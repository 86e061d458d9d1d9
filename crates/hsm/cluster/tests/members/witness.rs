//! Two HSMs and a witness survive the loss of either HSM, wherever the latest entries are.

use super::*;

const WITNESS: u64 = 3;

pub(crate) fn with_witness(snapshot_every: u64) -> Bench {
    let mut bench = Bench::with(2, snapshot_every);
    bench.witness = Some(WITNESS);
    bench.join(WITNESS);
    bench
}

/// Writes through the surviving HSM, and returns how long that took.
fn write_after_a_loss(bench: &Bench, through: u64, name: &str) -> Duration {
    let start = Instant::now();
    bench.write(through, name);
    start.elapsed()
}

/// Commits `names` writes on the leader and the witness while the other HSM is partitioned. Returns the leader and that
/// HSM.
fn leader_and_witness(snapshot_every: u64, names: usize) -> (Bench, u64, u64) {
    let bench = with_witness(snapshot_every);
    let (leader, survivor) = (bench.leader(), bench.follower());
    bench.write(leader, "before");
    bench.network.isolate(survivor, 3);
    for number in 0..names {
        bench.write(leader, &format!("name-{number}"));
    }
    assert!(!bench.names(survivor).has("name-0"));
    (bench, leader, survivor)
}

/// Then kills the leader, so that only the witness has its writes. Returns the survivor.
fn survivor_behind(names: usize) -> (Bench, u64) {
    let (mut bench, leader, survivor) = leader_and_witness(20_000, names);
    bench.kill(leader);
    (bench, survivor)
}

/// The last index of each snapshot that the witness stores.
fn snapshots(bench: &Bench) -> Vec<u64> {
    let files = bench.disks[&WITNESS].list().unwrap();
    let number = |name: &String| u64::from_str_radix(name.strip_prefix("snapshot-")?, 16).ok();
    files.iter().filter_map(number).collect()
}

fn expect_all(bench: &Bench, survivor: u64, names: usize) {
    for number in 0..names {
        assert!(bench.names(survivor).has(&format!("name-{number}")), "{number} was lost");
    }
    assert!(bench.cluster(survivor).status().leads);
    assert!(!bench.cluster(WITNESS).status().leads);
}

#[test]
fn the_loss_of_either_hsm_is_survived() {
    let mut bench = with_witness(20_000);
    for round in 0..2 {
        let leader = bench.leader();
        bench.write(leader, &format!("before {round}"));
        bench.kill(leader);
        let survivor = bench.leader();
        let stall = write_after_a_loss(&bench, survivor, &format!("after {round}"));
        println!("writes were back after {stall:?}");
        assert!(stall < Duration::from_secs(6), "{stall:?}");
        bench.start(leader);
        bench.expect_equal(3 + 2 * round);
    }
}

#[test]
fn a_survivor_receives_entries_that_only_the_witness_has() {
    let (bench, survivor) = survivor_behind(50);
    bench.network.heal();
    let stall = write_after_a_loss(&bench, survivor, "after");
    expect_all(&bench, survivor, 50);
    println!("writes were back after {stall:?}");
    assert!(stall < Duration::from_secs(6), "{stall:?}");
}

/// The witness has purged entries that the survivor lacks, so it sends the snapshot that it fetched from an HSM.
#[test]
fn a_survivor_that_is_far_behind_gets_the_snapshot_that_the_witness_keeps() {
    let (mut bench, leader, survivor) = leader_and_witness(12, 300);
    // New entries make the witness fetch a newer snapshot.
    until("a late snapshot at the witness", || {
        bench.write(leader, "another");
        snapshots(&bench).iter().any(|last| *last > 100)
    });
    bench.kill(leader);
    bench.network.heal();
    write_after_a_loss(&bench, survivor, "after");
    expect_all(&bench, survivor, 300);
}

#[test]
fn a_restart_of_the_witness_or_the_survivor_loses_nothing() {
    for first in [WITNESS, 0] {
        let (mut bench, survivor) = survivor_behind(20);
        let restarted = if first == 0 { survivor } else { first };
        bench.network.heal();
        // Restart repeatedly during the recovery.
        for pause in [0, 900, 1_100] {
            sleep(Duration::from_millis(pause));
            bench.kill(restarted);
            bench.start(restarted);
        }
        write_after_a_loss(&bench, survivor, "after");
        expect_all(&bench, survivor, 20);
    }
}

#[test]
fn the_witness_compacts_its_log_with_snapshots_from_hsms() {
    let bench = with_witness(12);
    let mut seen = std::collections::BTreeSet::new();
    let leader = bench.leader();
    let mut number = 0;
    until("three snapshots, one after the other", || {
        bench.write(leader, &format!("name-{number}"));
        number += 1;
        let found = snapshots(&bench);
        assert!(found.len() <= 2, "{found:?}");
        seen.extend(found);
        seen.len() >= 3
    });
}

/// A member unaware of its removal campaigns with ever higher terms. Members that hear a leader ignore it.
#[test]
fn a_removed_member_cannot_depose_the_leader() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let (leader, removed) = (bench.leader(), bench.follower());
    bench.network.isolate(removed, 3);
    bench.reach(&without(removed));
    let term = bench.cluster(leader).status().term;
    bench.network.heal();
    until("a campaign", || bench.cluster(removed).status().term > term + 2);
    bench.write(leader, "after");
    assert_eq!((bench.leader(), bench.cluster(leader).status().term), (leader, term));
}
