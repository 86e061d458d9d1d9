//! Elections under kills, partitions and removals: a leader is eventually elected, and no acknowledged write is lost.

use super::*;

/// A seeded RNG.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 33) % end
    }

    fn pause(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.below(most_ms)));
    }
}

/// Kills and partitions members. After each round heals, a write must succeed and none may be missing.
fn inject_faults(bench: &mut Bench, seed: u64) {
    let mut rng = Rng(seed);
    let all: Vec<u64> = bench.running.keys().copied().collect();
    let hsms: Vec<u64> = bench.hsms().map(|(node, _)| *node).collect();
    let count = u64::try_from(all.len()).unwrap();
    let mut acknowledged = Vec::new();
    for round in 0..5 {
        let mut killed = Vec::new();
        for &node in &all {
            match rng.below(5) {
                0 | 1 => {
                    bench.kill(node);
                    killed.push(node);
                }
                2 => bench.network.isolate(node, count),
                3 => bench.network.cut(node, rng.below(count) + 1),
                _ => {}
            }
            rng.pause(500);
        }
        let name = format!("during round {round} of seed {seed}");
        let through = hsms.iter().find(|node| bench.running.contains_key(node));
        if through.is_some_and(|through| bench.propose(*through, &name).is_ok()) {
            acknowledged.push(name);
        }
        bench.network.heal();
        for node in killed {
            bench.start(node);
            rng.pause(300);
        }
        let through = hsms[usize::try_from(rng.below(hsms.len() as u64)).unwrap()];
        let name = format!("after {round} of seed {seed}");
        bench.write(through, &name);
        acknowledged.push(name);
        for node in &hsms {
            for name in &acknowledged {
                until(&format!("{name} on {node}"), || bench.names(*node).has(name));
            }
        }
    }
}

#[test]
fn three_hsms_elect_a_leader_after_random_faults() {
    inject_faults(&mut Bench::new(3), 1);
}

#[test]
fn two_hsms_and_a_witness_elect_a_leader_after_random_faults() {
    inject_faults(&mut witness::with_witness(20_000), 2);
}

/// Includes snapshot transfers, also from the witness.
#[test]
fn lagging_members_elect_a_leader_after_random_faults() {
    inject_faults(&mut witness::with_witness(3), 3);
}

/// The removed member keeps running and may campaign, while another member is killed or the leader is partitioned.
#[test]
fn a_removal_while_others_die_leaves_a_leader() {
    for round in 0..6 {
        let mut rng = Rng(round);
        let mut bench = Bench::new(3);
        bench.write(1, "before");
        let (leader, removed) = (bench.leader(), bench.follower());
        let other = 6 - leader - removed;
        // Not awaited: the outcome is unknown if the leader is partitioned.
        bench.cluster(leader).reconfigure(without(removed), drop);
        rng.pause(40);
        if round % 2 == 0 {
            bench.kill(other);
            rng.pause(1_000);
            bench.start(other);
        } else {
            bench.network.isolate(leader, 3);
            rng.pause(1_500);
            bench.network.heal();
        }
        bench.write(other, "after");
        for node in [leader, other] {
            until("both names", || bench.names(node).all().len() >= 3);
        }
    }
}

/// Only the removed member has the log to win, so any campaign of its own would show.
#[test]
fn a_removed_member_does_not_campaign() {
    let mut bench = Bench::new(3);
    bench.write(1, "before");
    let (leader, removed) = (bench.leader(), bench.follower());
    let other = 6 - leader - removed;
    bench.network.isolate(other, 3);
    bench.write(leader, "what the other one lacks");
    until("the change", || bench.names(removed).has("what the other one lacks"));
    bench.cluster(removed).set_members(&[leader, other]);
    bench.kill(leader);
    bench.network.heal();
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        assert!(!bench.cluster(removed).status().leads);
        sleep(Duration::from_millis(20));
    }
    bench.cluster(removed).set_members(&[leader, other, removed]);
    until("a leader", || bench.cluster(removed).status().leads);
}
