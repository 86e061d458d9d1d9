//! Fixtures for the store's tests: a minimal replica and a seeded RNG.
#![expect(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use casemate_cluster::simulated_disk::SimulatedDisk;
use casemate_cluster::{
    Alone, Cluster, Config, Member, Replica, ReplicaError, Snapshot, StartMode, StoreError,
};

/// A replica that is a set of names.
#[derive(Clone, Default)]
pub(crate) struct Names(Arc<Mutex<Applied>>);

#[derive(Clone, Default)]
struct Applied {
    names: BTreeSet<Vec<u8>>,
    /// The number of applied entries. A retried entry counts twice.
    index: u64,
    /// Whether its history differs from the other members'.
    diverged: bool,
}

/// An entry that only a newer version reads.
pub(crate) const NEWER: &str = "newer";

impl Names {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.lock().unwrap().names.contains(name.as_bytes())
    }

    pub(crate) fn diverge(&self) {
        self.0.lock().unwrap().diverged = true;
    }

    pub(crate) fn all(&self) -> BTreeSet<Vec<u8>> {
        self.0.lock().unwrap().names.clone()
    }
}

impl Replica for Names {
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Vec<u8>, ReplicaError> {
        if entry == b"unreadable" {
            return Err(ReplicaError("this entry is not to be read".to_owned()));
        }
        let mut applied = self.0.lock().unwrap();
        applied.names.insert(entry.to_vec());
        applied.index = index;
        if entry == NEWER.as_bytes() {
            return Err(ReplicaError("this entry is of a newer version".to_owned()));
        }
        Ok(entry.to_vec())
    }

    fn head(&self) -> [u8; 32] {
        [u8::from(self.0.lock().unwrap().diverged); 32]
    }

    fn met_newer(&self) -> bool {
        self.has(NEWER)
    }

    fn index(&self) -> u64 {
        self.0.lock().unwrap().index
    }

    fn publish(&mut self) {}

    fn snapshot(&self) -> Snapshot {
        let Applied { names, index, .. } = self.0.lock().unwrap().clone();
        let first = index.to_be_bytes().to_vec();
        Box::new(move || Box::new([first.clone()].into_iter().chain(names.clone())))
    }

    fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), ReplicaError> {
        let first = chunks.next().unwrap().unwrap();
        let index = u64::from_be_bytes(first.try_into().unwrap());
        let names = chunks.map(Result::unwrap).collect();
        *self.0.lock().unwrap() = Applied { names, index, diverged: false };
        Ok(())
    }
}

pub(crate) fn open(disk: &SimulatedDisk, create: bool) -> Result<(Cluster, Names), StoreError> {
    let names = Names::default();
    let config = Config { snapshot_every: 12, kept_bytes: 2_000, ..Config::default() };
    let mode = if create {
        StartMode::Genesis { entry: b"genesis".to_vec(), member: Member::default() }
    } else {
        StartMode::Existing
    };
    let disk = Arc::new(disk.clone());
    let cluster = Cluster::open(config, disk, names.clone(), mode, Arc::new(Alone))?;
    Ok((cluster, names))
}

/// A seeded xorshift generator.
pub(crate) struct Choices(u64);

impl Choices {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// Returns a number from 0 to `most`.
    pub(crate) fn up_to(&mut self, most: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).unwrap() % (most + 1)
    }
}
