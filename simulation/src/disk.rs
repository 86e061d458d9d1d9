//! A disk that crashes its HSM at the n-th operation.
//!
//! The HSM runs on until its next await, but the disk's state is already frozen and its messages are lost.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_cluster::disk::Disk;
use casemate_cluster::simulated_disk::SimulatedDisk;

use crate::random::Random;
use crate::scheduler::Simulation;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is killed: all its writes survive, synced or not.
    Kill,
    /// Power is lost: unsynced writes may survive, tear or vanish.
    PowerLoss,
}

struct State {
    random: Random,
    /// How many more operations until the crash, and its kind.
    fuse: Option<(u64, End)>,
    /// The disk as the next process finds it.
    left: Option<SimulatedDisk>,
    faulty: bool,
}

/// The disk of one HSM process.
pub struct CrashingDisk {
    disk: SimulatedDisk,
    simulation: Simulation,
    group: u64,
    state: Mutex<State>,
}

impl CrashingDisk {
    /// Wraps the disk that the previous process left.
    #[must_use]
    pub fn new(
        disk: SimulatedDisk,
        simulation: &Simulation,
        group: u64,
        random: Random,
    ) -> Arc<Self> {
        let state = Mutex::new(State { random, fuse: None, left: None, faulty: false });
        Arc::new(Self { disk, simulation: simulation.clone(), group, state })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Schedules a crash after `changes` more operations.
    pub fn crash_after(&self, changes: u64, end: End) {
        self.state().fuse = Some((changes, end));
    }

    /// Crashes now unless that has happened, and returns the disk for the next process.
    pub fn end(&self, end: End) -> SimulatedDisk {
        let mut state = self.state();
        let state = &mut *state;
        let left = state.left.get_or_insert_with(|| match end {
            End::Kill => self.disk.after_kill(),
            End::PowerLoss => {
                let random = &mut state.random;
                self.disk.after_power_loss(|most| random.index(most.saturating_add(1)))
            }
        });
        left.clone()
    }

    /// Whether the process has crashed.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state().left.is_some()
    }

    /// Marks the disk as faulty, which excuses an HSM that fails to start.
    pub fn mark_faulty(&self) {
        self.state().faulty = true;
    }

    /// Whether it is marked as faulty.
    #[must_use]
    pub fn is_faulty(&self) -> bool {
        self.state().faulty
    }

    /// The underlying disk, for injecting faults.
    #[must_use]
    pub const fn faults(&self) -> &SimulatedDisk {
        &self.disk
    }

    /// A crash point, before or after an operation.
    fn pass(&self) {
        let end = {
            let mut state = self.state();
            match &mut state.fuse {
                Some((0, end)) => *end,
                Some((changes, _)) => {
                    *changes -= 1;
                    return;
                }
                None => return,
            }
        };
        drop(self.end(end));
        self.simulation.crash(self.group);
    }
}

impl Disk for CrashingDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.disk.read(name)
    }

    fn length(&self, name: &str) -> io::Result<u64> {
        self.disk.length(name)
    }

    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<(Vec<u8>, bool)> {
        self.disk.read_at(name, offset, bytes_max)
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.pass();
        self.disk.append(name, bytes)
    }

    fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.pass();
        self.disk.overwrite(name, offset, bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.pass();
        self.disk.sync(name)?;
        self.pass();
        Ok(())
    }

    fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        self.pass();
        self.disk.truncate(name, length)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.pass();
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.pass();
        self.disk.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.pass();
        self.disk.sync_directory()
    }

    fn syncs(&self) -> u64 {
        self.disk.syncs()
    }
}
