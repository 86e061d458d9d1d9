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
mod offer;
mod store;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

pub(crate) use catalog::Search;
pub use choice::CopySource;
pub use history::{Histories, Recovered, format_time};
pub(crate) use history::{RestoreHistory, SCHEMA};
pub(crate) use import::Imported;
pub use store::{CopyStore, Download, StoreEntry, StoreListing, StoreOpener, extract_copy};

use crate::access::service::ServiceAccess;
use crate::clusters::Clusters;
use crate::context::Context;

/// Chooses the copy from which a cluster is restored, and makes it that cluster's backup.
pub struct Copies {
    context: Arc<Context>,
    clusters: Arc<Clusters>,
    access: Arc<ServiceAccess>,
    histories: Arc<Histories>,
    store: OnceLock<StoreOpener>,
}

impl Copies {
    pub(crate) fn new(
        context: &Arc<Context>,
        clusters: &Arc<Clusters>,
        access: &Arc<ServiceAccess>,
        histories: &Arc<Histories>,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            clusters: Arc::clone(clusters),
            access: Arc::clone(access),
            histories: Arc::clone(histories),
            store: OnceLock::new(),
        }
    }
}
