//! The catalog of a cluster's copies, and the choice among them.
//!
//! ```text
//! a surviving daemon ─────────────┐
//! files in backups/ ──────────────┤                              ┌─ the reconciler
//! backups in the database ────────┼─▶ catalog ─▶ choose ─▶ import ┼─ recover
//! every generation of the store ──┘     I/O       pure      I/O   └─ restore, drill
//! ```

mod automatic;
mod catalog;
mod choice;
mod continuity;
mod history;
mod import;
mod lineage;
mod store;
#[cfg(test)]
mod tests;

pub(super) use catalog::{Search, last_link_of};
pub use choice::CopySource;
pub(crate) use history::SCHEMA;
pub(crate) use history::{Offer, RestoreHistory};
pub use history::{Recovered, format_time};
pub(super) use import::Imported;
pub(super) use lineage::Position;
pub use store::{CopyStore, Download, StoreEntry, StoreListing, StoreOpener, extract_copy};
