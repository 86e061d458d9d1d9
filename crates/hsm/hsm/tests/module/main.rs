//! Tests of the public API, driven as the daemon drives it, but in memory and without disk or network.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by a panic")]

mod attested;
mod backup;
mod backup_chain;
mod contact;
mod custody;
mod deferred_revocations;
mod envelope;
mod former_passwords;
mod joining;
mod key_use;
mod keys;
mod lifecycle;
mod locks;
mod offloading;
mod one_hsm;
mod overlap;
mod provider;
mod quorum;
mod reads_after_writes;
mod restriction;
mod self_tests;
mod sizes;
mod time;
mod trusted_keys;
mod witness;
