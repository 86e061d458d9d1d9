//! The log and snapshots on disk: formats, crash recovery and the writer thread.

pub(crate) mod contents;
pub mod disk;
pub(crate) mod entries;
pub(crate) mod entry_codec;
pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod mark;
pub(crate) mod record;
pub(crate) mod recovery;
pub mod simulated_disk;
pub(crate) mod snapshot_file;
pub(crate) mod writer;
