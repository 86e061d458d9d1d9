//! Background work: deletion, rotation and expiry of keys, and connecting custom key stores.
//! Every step is safe to repeat, so the lease only avoids duplicate work.
//!
//! Nothing is deleted by this process's clock. The time comes from the control plane, which gives
//! none while the installation's clocks disagree or the operator has suspended deletions.

mod deadlines;
mod disposals;
mod key_check;
pub(crate) mod stores;
mod timers;
mod uses;

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Error, Result, now_millis};
use casemate_database::Record as _;
use tokio::task::JoinSet;

use self::disposals::ShippingGate;
use crate::model::records::{ConnectionState, Disposal, Store, Timer};
use crate::state::Kms;

const INTERVAL: Duration = Duration::from_secs(1);
const LEASE_NAME: &str = "kms";
const LEASE: Duration = Duration::from_secs(15);
const RETRY_MILLIS: i64 = 60_000;
/// Items of one kind per pass.
const BATCH: usize = 100;

/// What one pass leaves for the next.
#[derive(Default)]
struct Progress {
    /// Where to go on among the due timers, so that held deletions do not hide later rotations.
    after: String,
    gate: ShippingGate,
}

impl Kms {
    /// Runs until it is cancelled. `holder` identifies this front end.
    pub async fn maintain(self: Arc<Self>, holder: String) {
        // Apart from the rest, because they can wait long for a customer's cluster.
        let mut others = JoinSet::new();
        others.spawn(Arc::clone(&self).close_disconnected_stores());
        others.spawn(Arc::clone(&self).watch_connected_stores());
        others.spawn(Arc::clone(&self).keep_saving_uses());
        others.spawn(Arc::clone(&self).keep_checking_keys(holder.clone()));
        others.spawn(Arc::clone(&self).keep_repairing_deadlines());
        let mut progress = Progress::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            report(self.maintenance_pass(&holder, &mut progress).await);
        }
    }

    async fn close_disconnected_stores(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.external.endpoints.close_idle();
            report(self.hsms.close_disconnected().await);
        }
    }

    async fn maintenance_pass(
        self: &Arc<Self>,
        holder: &str,
        progress: &mut Progress,
    ) -> Result<()> {
        let now = now_millis();
        let mut timers = self.database.page::<Timer>("", &progress.after, BATCH).await?;
        timers.retain(|timer| timer.due <= now);
        progress.after = timers.get(BATCH - 1).map(Timer::id).unwrap_or_default();
        let mut disposals = self.database.all::<Disposal>().await?;
        for ended in disposals.iter().filter(|it| it.expires.is_some_and(|end| end <= now)) {
            self.forget_creation(&ended.id).await?;
        }
        disposals.retain(|disposal| disposal.due <= now);
        let mut stores = self.database.all::<Store>().await?;
        stores.retain(|store| store.state == ConnectionState::Connecting);
        let idle = timers.is_empty() && disposals.is_empty() && stores.is_empty();
        if idle || !self.database.acquire_lease(LEASE_NAME, holder, LEASE).await? {
            return Ok(());
        }
        let mut tasks = JoinSet::new();
        for store in stores {
            tasks.spawn(Arc::clone(self).connect_store(store));
        }
        let deletion_time = self.hsms.control_plane(|it| it.deletion_time()).await;
        let deletion_time = deletion_time.unwrap_or_else(|error| {
            report(Err(error));
            None
        });
        for timer in timers {
            tasks.spawn(Arc::clone(self).run_timer(timer, deletion_time));
        }
        if let Some(now) = deletion_time {
            disposals.retain(|disposal| disposal.due <= now);
            if self.hsms.requires_shipping() {
                progress.gate.retain_shipped(&self.database, &mut disposals).await?;
            }
            for disposal in disposals.into_iter().take(BATCH) {
                tasks.spawn(Arc::clone(self).destroy(disposal.id, now));
            }
        }
        while let Some(result) = tasks.join_next().await {
            report(result.map_err(Error::internal).flatten());
        }
        Ok(())
    }
}

fn report(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "KMS maintenance failed and will be retried");
    }
}
