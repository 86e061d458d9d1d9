//! Errors of opening the store.

use std::io;

/// Why the store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process has the directory open.
    #[error("the data directory is in use by another process")]
    InUse,
    /// A file is corrupt in a part that was durable.
    #[error(
        "{file} is corrupt at byte {offset}: restore it, or the whole HSM, from a copy; nothing was changed"
    )]
    Damaged {
        /// The file's name.
        file: String,
        /// The byte offset.
        offset: u64,
    },
    /// A file is missing.
    #[error("{file} is missing: restore it, or the whole HSM, from a copy; nothing was changed")]
    Missing {
        /// The file's name.
        file: String,
    },
    /// An entry's record is intact, but the replica cannot decrypt it.
    #[error(
        "{file}, byte {offset}: the entry cannot be decrypted with this HSM's secrets, which are an older copy or those of another \
         HSM; nothing was changed"
    )]
    Unreadable {
        /// The segment.
        file: String,
        /// The entry's byte offset.
        offset: u64,
    },
    /// An entry was written by a newer version.
    #[error(
        "{file}, byte {offset}: the entry was written by a newer version: upgrade the daemon; nothing was changed"
    )]
    NewerEntry {
        /// The segment.
        file: String,
        /// The entry's byte offset.
        offset: u64,
    },
    /// A file was written by a newer version.
    #[error("{file} has format {found}, which only a newer version reads: upgrade the daemon")]
    NewerVersion {
        /// The file's name.
        file: String,
        /// The file's format version.
        found: u32,
    },
    /// An I/O error.
    #[error("the data directory cannot be read or written")]
    Io(#[from] io::Error),
    /// Raft failed to start.
    #[error("Raft failed to start: {0}")]
    Raft(String),
}

pub(crate) fn damaged(file: &str, offset: usize) -> StoreError {
    StoreError::Damaged { file: file.to_owned(), offset: u64::try_from(offset).unwrap_or(u64::MAX) }
}
