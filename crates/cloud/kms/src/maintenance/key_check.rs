//! Schedules the key check, which compares every key's record with the objects in the HSMs. The
//! check runs when a front end starts, and then at a bounded rate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Error, Result};

use crate::inventory::{Inventory, KeyCheck};
use crate::object_counts::Recount;
use crate::state::Kms;

const POLL: Duration = Duration::from_secs(2);
const LEASE_NAME: &str = "key-check";
/// If a check takes longer than this lease, another front end may run the check too.
const LEASE: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Sums each account's objects over the service clusters. Returns `None` if one of those clusters
/// could not be listed.
fn service_objects(found: &[Inventory]) -> Option<BTreeMap<AccountId, u64>> {
    let mut sums = BTreeMap::<AccountId, u64>::new();
    for inventory in found.iter().filter(|it| it.is_service) {
        if inventory.failure.is_some() {
            return None;
        }
        for (account, objects) in &inventory.by_account {
            *sums.entry(account.clone()).or_default() += objects;
        }
    }
    Some(sums)
}

impl Kms {
    pub(super) async fn keep_checking_keys(self: Arc<Self>, holder: String) {
        let mut is_first = true;
        loop {
            let began = Instant::now();
            let Err(error) = Box::pin(self.check_keys_if_due(&holder, is_first)).await else {
                is_first = false;
                tokio::time::sleep(POLL).await;
                continue;
            };

            tracing::debug!(%error, "the key check failed");
            if let Ok(last) = KeyCheck::read(&self.database).await {
                drop(KeyCheck { failure: Some(error.message), ..last }.write(&self.database).await);
            }
            tokio::time::sleep(began.elapsed().clamp(POLL, RETRY_MAX)).await;
        }
    }

    async fn check_keys_if_due(&self, holder: &str, is_first: bool) -> Result<()> {
        let database = &self.database;
        let began = self.database.now().await?;
        if !is_first && !KeyCheck::read(database).await?.is_due(began) {
            return Ok(());
        }

        // The clusters are probed first. Otherwise every retry during an outage would read the
        // whole database.
        for name in self.hsms.control_plane(|it| it.service_clusters()).await? {
            let probed = self.probe(&name).await;
            probed.map_err(|_error| Error::unavailable(format!("{name} does not answer")))?;
        }

        if !database.acquire_lease(LEASE_NAME, holder, LEASE).await? && !is_first {
            return Ok(());
        }

        let recount = Recount::begin(database).await;
        let found = Inventory::take_with(database, &self.hsms, |_| true).await?;
        if let Some(listed) = service_objects(&found)
            && let Err(error) = async { recount?.finish(database, &listed).await }.await
        {
            tracing::warn!(%error, "cannot correct the accounts' counts of objects");
        }

        KeyCheck::publish(database, began, &found).await?;
        Ok(database.release_lease(LEASE_NAME, holder).await?)
    }
}
