//! Why a chain is rejected.

use std::io;

use casemate_client::backup::BackupError;

/// The first link of a chain that cannot be used. The links before it can.
#[derive(Debug, thiserror::Error)]
#[error("link {sequence} of the backup chain: {fault}")]
pub struct ChainError {
    /// Its position: 0 for the full backup.
    pub sequence: u64,
    /// What is wrong with it.
    pub fault: Fault,
}

/// What is wrong with a link.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The link is missing, or the links were reordered.
    #[error("it is missing or out of order: link {found} is in its place")]
    OutOfOrder {
        /// The position of the link that came instead.
        found: u64,
    },
    /// The link names another predecessor.
    #[error("it does not continue the link before it")]
    OtherChain,
    /// The link was changed, truncated, or signed by another key.
    #[error(transparent)]
    Invalid(#[from] BackupError),
    /// The storage failed, which says nothing about the link.
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}
