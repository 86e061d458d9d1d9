//! Replication: acknowledged writes reach every member despite kills, partitions and late joins.
#![expect(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use casemate_cluster::disk::Disk as _;
use casemate_cluster::simulated_disk::SimulatedDisk;
use casemate_cluster::{
    Alone, Cluster, Committed, Config, Member, ProposeError, StartMode, Witness, WriteHealth,
};

mod changes;
mod constrained_links;
mod elections;
mod full_disk;
mod leases;
mod network;
#[path = "../../../../../simulation/src/scheduler.rs"]
#[expect(dead_code, unreachable_pub, reason = "shared with the simulation")]
mod scheduler;
mod stored;
mod threads;
mod time;
mod witness;

use changes::{wanted, without};

use crate::names::Names;
use network::Network;
use time::{Instant, Process, TIMEOUT, receive, simulation, sleep};

fn until(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < TIMEOUT, "{what}");
        sleep(Duration::from_millis(5));
    }
}

fn member(node: u64) -> Member {
    let identity = [u8::try_from(node).unwrap(); 32];
    Member { address: format!("node {node}"), identity, witness: false }
}

/// Starts a member without peers, and returns what it has applied.
fn open_alone(node: u64, disk: SimulatedDisk) -> Names {
    let (config, names) = (Config { node, ..Config::default() }, Names::default());
    let opening = Cluster::open_simulated(
        config,
        Arc::new(disk),
        names.clone(),
        StartMode::Existing,
        Arc::new(Alone),
    );
    Process::start().block_on(opening).unwrap();
    names
}

/// A simulated cluster with in-memory disks.
struct Bench {
    network: Network,
    disks: BTreeMap<u64, SimulatedDisk>,
    running: BTreeMap<u64, (Arc<Cluster>, Names)>,
    processes: BTreeMap<u64, Process>,
    snapshot_every: u64,
    witness: Option<u64>,
}

impl Bench {
    fn new(members: u64) -> Self {
        Self::with(members, 20_000)
    }

    fn with(members: u64, snapshot_every: u64) -> Self {
        let mut bench = Self {
            network: Network::default(),
            disks: BTreeMap::new(),
            running: BTreeMap::new(),
            processes: BTreeMap::new(),
            snapshot_every,
            witness: None,
        };
        bench.open(1, StartMode::Genesis { entry: b"genesis".to_vec(), member: member(1) });
        for node in 2..=members {
            bench.join(node);
        }
        bench
    }

    fn open(&mut self, node: u64, mode: StartMode) {
        let disk = self.disks.entry(node).or_default().clone();
        let names = Names::default();
        let config = Config {
            node,
            snapshot_every: self.snapshot_every,
            kept_bytes: 2_000,
            held_bytes: 0,
            ..Config::default()
        };
        let wire = self.network.wire(node);
        let disk = Arc::new(disk);
        let (process, is_witness, replica) =
            (Process::start(), self.witness == Some(node), names.clone());
        let opened = process.block_on(async move {
            if is_witness {
                Cluster::open_simulated(config, disk, Witness::default(), mode, wire).await
            } else {
                Cluster::open_simulated(config, disk, replica, mode, wire).await
            }
        });
        let cluster = Arc::new(opened.unwrap());
        self.processes.insert(node, process);
        self.network.connect(node, &cluster);
        self.running.insert(node, (cluster, names));
    }

    /// Adds an empty member as a voter.
    fn join(&mut self, node: u64) {
        self.open(node, StartMode::Joining);
        let all: Vec<u64> = self.disks.keys().copied().collect();
        let mut wanted = wanted(&all, &all);
        for (node, member) in &mut wanted.members {
            member.witness = self.witness == Some(*node);
        }
        self.reach(&wanted);
        let last = self.cluster(self.leader()).status().last_index;
        until("the new member catches up", || self.cluster(node).status().applied >= last);
    }

    /// Stops a member and discards its unsynced writes.
    fn kill(&mut self, node: u64) {
        self.network.disconnect(node);
        self.running.remove(&node);
        self.processes.remove(&node);
        let disk = self.disks.get_mut(&node).unwrap();
        *disk = disk.after_power_loss(|_| 0);
    }

    fn start(&mut self, node: u64) {
        self.open(node, StartMode::Existing);
    }

    fn cluster(&self, node: u64) -> &Arc<Cluster> {
        &self.running.get(&node).unwrap().0
    }

    fn names(&self, node: u64) -> &Names {
        &self.running.get(&node).unwrap().1
    }

    /// The running members other than the witness.
    fn hsms(&self) -> impl Iterator<Item = (&u64, &(Arc<Cluster>, Names))> {
        self.running.iter().filter(|(node, _)| Some(**node) != self.witness)
    }

    /// Waits for an HSM that reports itself as the leader.
    fn leader(&self) -> u64 {
        let mut leader = None;
        until("a leader", || {
            leader = self.hsms().find(|(_, (one, _))| one.status().leads).map(|(n, _)| *n);
            leader.is_some()
        });
        leader.unwrap()
    }

    fn follower(&self) -> u64 {
        let leader = self.leader();
        *self.hsms().find(|(node, _)| **node != leader).unwrap().0
    }

    fn propose(&self, through: u64, name: &str) -> Result<Committed, ProposeError> {
        let (sender, receiver) = channel();
        let done = move |result| {
            let _sent = sender.send(result).is_ok();
        };
        self.cluster(through).propose(name.as_bytes().to_vec(), Box::new(done));
        receive(&receiver)
    }

    fn write(&self, through: u64, name: &str) {
        let start = Instant::now();
        while let Err(error) = self.propose(through, name) {
            assert!(start.elapsed() < TIMEOUT, "{name} through {through}: {error}");
            sleep(Duration::from_millis(5));
        }
        assert!(self.names(through).has(name), "{name} is not where it was written: {through}");
    }

    fn confirm(&self, through: u64) -> Result<(), ProposeError> {
        let (sender, receiver) = channel();
        self.cluster(through).confirm(Box::new(move |result| {
            let _sent = sender.send(result).is_ok();
        }));
        receive(&receiver)
    }

    /// Waits until all running HSMs hold the same `count` names.
    fn expect_equal(&self, count: usize) {
        for (node, _) in self.hsms() {
            until(&format!("{count} names on {node}"), || self.names(*node).all().len() == count);
        }
        let all: Vec<_> = self.hsms().map(|(_, (_, names))| names.all()).collect();
        assert!(all.windows(2).all(|pair| pair[0] == pair[1]));
    }
}

#[test]
fn writes_through_any_member_reach_all() {
    let bench = Bench::new(3);
    for number in 0..60 {
        bench.write(number % 3 + 1, &format!("name-{number}"));
    }
    bench.expect_equal(61);
    let status = bench.cluster(bench.follower()).status();
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|one| one.voter && one.member == member(one.node)));
    assert_eq!(status.leader, Some(bench.leader()));
}

#[test]
fn a_diverged_member_is_detected() {
    let bench = Bench::new(3);
    let (leader, other) = (bench.leader(), bench.follower());
    bench.names(other).diverge();
    bench.write(leader, "after they parted");
    until("divergence is detected", || bench.cluster(other).status().parted.is_some());
    for (node, (cluster, _)) in bench.running.iter().filter(|(node, _)| **node != other) {
        assert_eq!(cluster.status().parted, None, "{node}");
    }
}

#[test]
fn a_killed_leader_is_replaced_and_comes_back() {
    let mut bench = Bench::new(3);
    bench.write(1, "before");
    let leader = bench.leader();
    bench.kill(leader);
    let start = Instant::now();
    let through = *bench.running.keys().next().unwrap();
    bench.write(through, "after");
    let stall = start.elapsed();
    println!("writes were back after {stall:?}");
    assert!(stall < Duration::from_secs(6), "{stall:?}");
    bench.start(leader);
    bench.write(leader, "through the restarted member");
    bench.expect_equal(4);
}

#[test]
fn a_partitioned_leader_confirms_no_reads_or_writes() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let old = bench.leader();
    bench.network.isolate(old, 3);
    let other = *bench.running.keys().find(|node| **node != old).unwrap();
    bench.write(other, "by the majority");
    assert_eq!(bench.confirm(old), Err(ProposeError::NoLeader));
    assert_eq!(bench.propose(old, "by the minority").err(), Some(ProposeError::NoLeader));
    assert_eq!(bench.confirm(other), Ok(()));
    bench.network.heal();
    bench.write(old, "afterwards");
    // The minority's write had an unknown outcome, so it may still commit.
    until("the same everywhere", || {
        let all: Vec<_> = bench.running.values().map(|(_, names)| names.all()).collect();
        all.windows(2).all(|pair| pair[0] == pair[1])
    });
    for node in bench.running.keys() {
        for name in ["before", "by the majority", "afterwards"] {
            assert!(bench.names(*node).has(name), "{name} on {node}");
        }
    }
}

/// A snapshot then covers its pending entry's index, and Raft never reports that entry's outcome.
#[test]
fn a_deposed_leader_retries_a_pending_write_after_a_snapshot() {
    let bench = Bench::with(3, 12);
    bench.write(1, "before");
    let old = bench.leader();
    bench.network.isolate(old, 3);
    let (sender, begun) = channel();
    let done = move |result: Result<Committed, ProposeError>| {
        let _sent = sender.send(result.is_ok()).is_ok();
    };
    bench.cluster(old).propose(b"begun".to_vec(), Box::new(done));
    let other = *bench.running.keys().find(|node| **node != old).unwrap();
    for number in 0..60 {
        bench.write(other, &format!("name-{number}"));
    }
    bench.network.heal();
    assert!(receive(&begun), "the pending write completes");
    bench.write(old, "afterwards");
    bench.expect_equal(64);
}

#[test]
fn writes_continue_through_a_one_way_partition() {
    let bench = Bench::new(3);
    let leader = bench.leader();
    let follower = bench.follower();
    bench.network.cut(leader, follower);
    for number in 0..5 {
        bench.write(leader, &format!("through the leader {number}"));
    }
    bench.network.heal();
    bench.network.cut(follower, leader);
    let third = 6 - leader - follower;
    bench.write(third, "through the third");
    bench.network.heal();
    bench.expect_equal(7);
}

#[test]
fn confirming_on_a_follower_shows_what_was_written_elsewhere() {
    let bench = Bench::new(3);
    let (leader, follower) = (bench.leader(), bench.follower());
    for number in 0..50 {
        let name = format!("name-{number}");
        bench.write(leader, &name);
        assert_eq!(bench.confirm(follower), Ok(()));
        assert!(bench.names(follower).has(&name), "{name}");
    }
}

#[test]
fn an_index_seen_elsewhere_is_waited_for() {
    let bench = Bench::new(3);
    let (leader, follower) = (bench.leader(), bench.follower());
    let index = bench.propose(leader, "name").unwrap().index;
    let wait = |index, within| {
        let (sender, receiver) = channel();
        let done = Box::new(move |reached| {
            let _sent = sender.send(reached).is_ok();
        });
        bench.cluster(follower).wait_for(index, within, done);
        receive(&receiver)
    };
    assert!(wait(index, TIMEOUT));
    assert!(bench.names(follower).has("name"));
    assert!(!wait(index + 1, Duration::from_millis(50)));
}

#[test]
fn a_new_member_catches_up_by_snapshot_and_keeps_it() {
    let mut bench = Bench::with(1, 12);
    for number in 0..200 {
        bench.write(1, &format!("name-{number}"));
    }
    // The first purge starts it.
    until("a second segment", || {
        bench.disks[&1]
            .list()
            .unwrap()
            .iter()
            .any(|name| name.ends_with("2") && name.starts_with("log-"))
    });
    bench.join(2);
    bench.join(3);
    bench.expect_equal(201);
    let snapshots = |node: u64| {
        bench.disks[&node]
            .list()
            .unwrap()
            .iter()
            .filter(|name| name.starts_with("snapshot-0"))
            .count()
    };
    assert!(snapshots(3) >= 1, "it caught up from the log, not by a snapshot");
    for node in [3, 2, 1] {
        bench.kill(node);
        bench.start(node);
    }
    bench.write(3, "after all were killed");
    bench.expect_equal(202);
}

/// Copies the disk at every step of receiving and installing a snapshot.
#[test]
fn the_store_opens_after_a_power_loss_during_snapshot_installation() {
    let mut opened = 0;
    for round in 0..12 {
        let mut bench = Bench::with(3, 12);
        let lagging = bench.follower();
        bench.kill(lagging);
        let through = bench.leader();
        for number in 0..100 {
            bench.write(through, &format!("name-{number}"));
        }
        let before = bench.disks[&lagging].list().unwrap();
        bench.start(lagging);
        let mut copies = Vec::new();
        until("all names", || {
            // Unsynced writes are all lost in even rounds, and all kept in odd ones.
            copies.push(bench.disks[&lagging].after_power_loss(|most| most * (round % 2)));
            bench.names(lagging).all().len() == 101
        });
        let has_new_snapshot = |disk: &SimulatedDisk| {
            let files = disk.list().unwrap();
            files.iter().any(|file| file.starts_with("snapshot-0") && !before.contains(file))
        };
        opened += copies.iter().filter(|copy| has_new_snapshot(copy)).count();
        for copy in copies {
            open_alone(lagging, copy);
        }
    }
    assert!(opened > 0, "no copy had the received snapshot");
    println!("{opened} stores with a received snapshot opened");
}

#[test]
fn a_lagging_member_catches_up_during_writes() {
    let mut bench = Bench::with(3, 12);
    bench.write(1, "before");
    let lagging = bench.follower();
    bench.kill(lagging);
    let through = bench.leader();
    for number in 0..300 {
        bench.write(through, &format!("name-{number}"));
    }
    bench.start(lagging);
    for number in 300..320 {
        bench.write(through, &format!("name-{number}"));
    }
    bench.expect_equal(322);
}

#[test]
fn acknowledged_writes_survive_a_power_loss_on_all_members() {
    let mut bench = Bench::new(3);
    for number in 0..50 {
        bench.write(number % 3 + 1, &format!("name-{number}"));
    }
    for node in 1..=3 {
        bench.kill(node);
    }
    for node in 1..=3 {
        bench.start(node);
    }
    bench.write(2, "afterwards");
    bench.expect_equal(52);
}

/// Its recorded commit index may be behind what it acknowledged, so it must not serve read barriers in its old term.
#[test]
fn a_restarted_leader_leads_only_in_a_new_term() {
    let mut bench = Bench::new(3);
    let leader = bench.leader();
    bench.write(leader, "before");
    let term = bench.cluster(leader).status().term;
    for node in 1..=3 {
        bench.kill(node);
    }
    for node in 1..=3 {
        bench.start(node);
        assert!(!bench.cluster(node).status().leads, "{node} leads before it was elected");
    }
    while bench.confirm(leader).is_err() {}
    assert!(bench.names(leader).has("before"));
    let now = bench.cluster(leader).status().term;
    assert!(now > term, "{now} follows {term}");
}

#[test]
fn a_removed_member_receives_no_more_entries() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let (leader, removed) = (bench.leader(), bench.follower());
    assert!(
        bench.reconfigure(removed, &without(leader)).is_err(),
        "a follower changed the membership"
    );
    bench.reach(&without(removed));
    bench.write(leader, "after");
    assert_eq!(bench.cluster(leader).status().members.len(), 2);
    sleep(Duration::from_millis(300));
    assert!(!bench.names(removed).has("after"));
}

#[test]
fn malformed_messages_are_rejected() {
    let bench = Bench::new(1);
    for request in [
        &b""[..],
        &[1],
        &[2, 0, 0, 0, 0],
        &[1, 0, 0, 0, 1, 255, 255, 255, 255],
        &[1, 0, 0, 0, 1, 0, 0, 0, 1, b'x'],
        &[1, 0, 0, 0, 2, 0, 0, 0, 1, b'1'],
    ] {
        let reply = Process::start().block_on(bench.cluster(1).serve(request.to_vec()));
        assert!(String::from_utf8_lossy(&reply).contains("Unable"), "{request:?}");
    }
    bench.write(1, "it goes on");
}
