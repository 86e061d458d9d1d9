//! Tests the guarantees of `docs/internals/durability.md` by injecting faults into real daemons.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by a panic")]
#![expect(clippy::print_stdout, reason = "the tests print their coverage")]

mod clock;
mod corruption;
mod daemon;
mod failing_disk;
mod full_disk;
mod joining;
mod keys;
mod kills;
mod relay;
mod restores;
mod stopping;
mod workload;
