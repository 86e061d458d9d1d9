//! Avoids database reads in the passes over customers' clusters that are at rest, which means that
//! nothing needs doing.
//!
//! Such a pass still polls the HSMs and asks the planner, but uses records from memory. It never
//! acts on those records: if anything is due, an ordinary pass follows at once and reads the
//! records again.

use std::sync::Arc;

use casemate_database::{Cache, Evict, Record as _};

use super::passes::Passes;
use super::tenant::{self, Records};
use crate::backups::copies::RestoreHistory;
use crate::clusters::hand_over::HandOver;
use crate::context::error::Result;
use crate::deployment::monitor::Monitor;
use crate::deployment::plan::Recipient;
use crate::deployment::record::Deployment;
use crate::deployment::report::Report;
use crate::model::Cluster;
use crate::network::Allocation;

pub(super) struct RestingClusters {
    passes: Arc<Passes>,
    /// The records of each resting cluster. A write to anything that an ordinary pass reads evicts
    /// the entry, which ends the rest.
    records: Cache<Records>,
}

impl RestingClusters {
    pub(super) fn new(passes: &Arc<Passes>) -> Self {
        let context = &passes.context;
        let mut rules = vec![
            (Cluster::TABLE, Evict::Id),
            (Deployment::TABLE, Evict::Id),
            (RestoreHistory::TABLE, Evict::Id),
            (HandOver::TABLE, Evict::All),
        ];
        // On a pool, address allocations also mark the drained hosts.
        rules.extend(context.driver.inventory().map(|_| (Allocation::TABLE, Evict::All)));

        Self { passes: Arc::clone(passes), records: Cache::new(&context.database, 0, &rules) }
    }

    /// Makes the cluster's next pass an ordinary one.
    pub(super) fn end_rest(&self, id: &str) {
        self.records.release(id);
    }

    /// Like [`tenant::reconcile`], but uses the cached records while the cluster is at rest.
    pub(super) fn reconcile(
        &self,
        id: &str,
        may_upgrade: bool,
        recipient: Recipient,
        monitor: &mut Monitor,
    ) -> Result<Option<Report>> {
        let passes = &*self.passes;
        if let Some(records) = self.records.get(id) {
            let report = tenant::inspect(passes, &records, may_upgrade, recipient.clone(), monitor);
            if !matches!(&report, Ok(Some(report)) if report.is_at_rest()) {
                self.end_rest(id);
            }
            if let Some(report) = report? {
                return Ok(Some(report));
            }
        }

        // Reserve the cache entry before the pass. A write during the pass then cancels the
        // reservation, so no rest begins after a write that the pass has missed.
        let ids = [id.to_owned()];
        let reservation = self.records.reserve(&ids);
        let report = tenant::reconcile(passes, id, may_upgrade, recipient, monitor)?;
        if report.as_ref().is_some_and(Report::is_at_rest)
            && let Some(records) = Records::read(passes, id)?
        {
            reservation.store(id, records);
        }
        Ok(report)
    }
}
