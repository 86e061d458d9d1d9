//! The module from outside, as a daemon drives it: one HSM in memory, without disk or network.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by a panic")]

mod attested;
mod backup;
mod backup_chain;
mod contact;
mod envelope;
mod fips_mode;
mod joining;
mod key_use;
mod keys;
mod life_of_a_cluster;
mod locks;
mod long_work;
mod one_hsm;
mod provider;
mod quorum;
mod reads_after_writes;
mod sizes;
mod time;
mod trusted_keys;
mod witness;
