//! Finds the copies of a cluster's state, and chooses the copy to restore.
//!
//! A *copy* is any backup of the cluster, wherever it is kept. `catalog` lists the copies of all
//! sources, `choice` picks the best one without I/O, and `import` makes that copy the backup which
//! the cluster's next first HSM restores. `history` stores the decision.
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
