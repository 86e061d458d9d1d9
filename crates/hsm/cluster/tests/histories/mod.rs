//! Random histories of one store: writes, snapshots, full disks and failed fsyncs, with each process ending in a kill
//! or a power loss. A seed determines the choices, but not the timing of Raft's threads.
#![expect(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use casemate_cluster::Cluster;
use casemate_cluster::simulated_disk::SimulatedDisk;

use crate::names::{Choices, open};

/// A history's outcome.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) acknowledged: usize,
    /// Acknowledged names that are missing.
    pub(crate) lost: usize,
    pub(crate) power_losses: usize,
    pub(crate) kills: usize,
    /// Why the store failed to reopen, and in which run. The history ends there.
    pub(crate) refused: Option<String>,
}

struct Proposer {
    choices: Choices,
    proposed: BTreeSet<Vec<u8>>,
    acknowledged: BTreeSet<String>,
    next: usize,
}

impl Proposer {
    /// Proposes up to `most` names concurrently. The channel yields the acknowledged ones.
    fn propose(&mut self, cluster: &Cluster, most: usize) -> Receiver<String> {
        let (sender, receiver) = channel();
        for _ in 0..self.choices.up_to(most) {
            self.next += 1;
            let name = format!("name-{}", self.next);
            self.proposed.insert(name.clone().into_bytes());
            let (sender, entry) = (sender.clone(), name.clone().into_bytes());
            cluster.propose(
                entry,
                Box::new(move |result| {
                    let _sent = result.is_ok() && sender.send(name).is_ok();
                }),
            );
        }
        receiver
    }

    /// Waits for a random number of acknowledgements, leaving the rest in flight.
    fn take(&mut self, receiver: &Receiver<String>, proposed: usize) {
        for _ in 0..self.choices.up_to(proposed) {
            match receiver.recv_timeout(Duration::from_secs(20)) {
                Ok(name) => self.acknowledged.insert(name),
                Err(_) => break,
            };
        }
        self.acknowledged.extend(receiver.try_iter());
    }

    /// Runs one process from startup until just before it crashes.
    fn run_process(&mut self, disk: &SimulatedDisk, cluster: &Cluster) {
        for _ in 0..=self.choices.up_to(12) {
            let receiver = self.propose(cluster, 6);
            self.take(&receiver, 6);
        }
        match self.choices.up_to(5) {
            0 => disk.set_room(Some(self.choices.up_to(300))),
            1 => disk.fail_syncs(true),
            2 => cluster.snapshot_now(),
            _ => {}
        }
        disk.set_sync_time(Duration::from_micros(500));
        let receiver = self.propose(cluster, 30);
        if self.choices.up_to(1) == 0 {
            disk.set_room(None);
        }
        std::thread::sleep(Duration::from_micros(
            u64::try_from(self.choices.up_to(4_000)).unwrap(),
        ));
        self.acknowledged.extend(receiver.try_iter());
    }
}

/// Runs a history of `runs` processes.
pub(crate) fn play(seed: u64, runs: usize) -> Outcome {
    let mut proposer = Proposer {
        choices: Choices::new(seed),
        proposed: BTreeSet::from([b"genesis".to_vec()]),
        acknowledged: BTreeSet::new(),
        next: 0,
    };
    let mut outcome = Outcome::default();
    let mut disk = SimulatedDisk::default();
    for run in 0..runs {
        let opened = open(&disk, run == 0);
        let (cluster, names) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                outcome.refused = Some(format!("run {run}: {error}"));
                break;
            }
        };
        let lost: Vec<_> =
            proposer.acknowledged.iter().filter(|name| !names.has(name)).cloned().collect();
        outcome.lost += lost.len();
        for name in lost {
            proposer.acknowledged.remove(&name);
        }
        let unproposed: Vec<_> = names.all().difference(&proposer.proposed).cloned().collect();
        assert!(unproposed.is_empty(), "seed {seed}, run {run}: {unproposed:?}");
        proposer.run_process(&disk, &cluster);
        let before = disk.clone();
        // The crash happens here. Later acknowledgements are not observed.
        disk = if proposer.choices.up_to(2) == 0 {
            outcome.kills += 1;
            disk.after_kill()
        } else {
            outcome.power_losses += 1;
            disk.after_power_loss(|most| proposer.choices.up_to(most))
        };
        // Keep the abandoned writer from waiting for free space.
        before.set_room(None);
    }
    outcome.acknowledged = proposer.next.min(proposer.acknowledged.len());
    outcome
}
