//! Backup chains: a full backup and its increments, each signed by the cluster key.
//!
//! Each link is a file, and so is the concatenation of consecutive links. Any prefix of a chain
//! restores, with the key of its full backup. Everything here streams, one record at a time.

mod download;
mod error;
mod file;
mod link;
mod upload;
mod verifier;

pub use casemate_client::backup::BackupError;
pub use download::{Download, Next};
pub use error::{ChainError, Fault};
pub use link::Link;
pub(crate) use upload::for_each_record;
pub use verifier::Verifier;
