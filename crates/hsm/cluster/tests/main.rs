//! Tests of replication and storage, on simulated disks and networks.

mod durability;
mod histories;
mod members;
mod names;
#[cfg(feature = "testing")]
mod planted_bug;
mod power_loss;
#[path = "../../../../simulation/src/random.rs"]
#[expect(dead_code, unreachable_pub, reason = "shared with the simulation")]
mod random;
