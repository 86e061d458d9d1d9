//! The harness of the system tests: a real cluster, with its own directory and loopback network.
//!
//! Programs come from `CASEMATE_BIN`, or else from the test's own target directory. Its subdirectory `testing` holds the build
//! with that feature (`tests/support/stages` puts it there), and `previous` holds the previous release. A network is reserved
//! with a file lock that `tests/support/harness.sh` also uses, so Rust and shell tests can run in parallel.
#![forbid(unsafe_code)]

mod cluster;
mod network;
mod programs;
mod shim;
mod tpm;
mod waiting;

pub use cluster::{
    ADMIN_PASSWORD, Cluster, PASSWORD_ROUNDS, TestError, USER_PASSWORD, is_application,
};
pub use network::Network;
pub use programs::{Build, program};
pub use shim::Shim;
pub use tpm::Tpm;
pub use waiting::until;
