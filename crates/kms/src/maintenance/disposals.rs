//! Destroys key material that no key refers to any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use casemate_aws_wire::Result;
use casemate_database::Database;
use casemate_iam::Activity;
use casemate_sdk::{Attributes, Client};
use serde_json::json;

use super::RETRY_MILLIS;
use crate::model::records::{Disposal, Location};
use crate::state::Kms;

/// Holds a disposal back until the backup store has it. Otherwise a restore could bring back a key
/// without its material.
#[derive(Default)]
pub(super) struct ShippingGate {
    /// By disposal, a journal number at which it had been committed.
    committed: BTreeMap<String, u64>,
}

impl ShippingGate {
    pub(super) async fn retain_shipped(
        &mut self,
        database: &Database,
        due: &mut Vec<Disposal>,
    ) -> Result<()> {
        let head = database.journal_head().await?;
        let number = |id: &String| self.committed.get(id).map_or(head, |seen| head.min(*seen));
        self.committed = due.iter().map(|it| (it.id.clone(), number(&it.id))).collect();
        let mut shipped = None;
        let ascending = BTreeSet::from_iter(self.committed.values().copied());
        for number in ascending {
            if !database.has_shipped(number).await? {
                break;
            }
            shipped = Some(number);
        }
        due.retain(|it| self.committed.get(&it.id).copied() <= shipped);
        Ok(())
    }
}

impl Kms {
    /// Ends a creation whose outcome is unknown. The key check lists its material, if there is any.
    pub(super) async fn forget_creation(&self, id: &str) -> Result<()> {
        let mut tx = self.database.begin().await?;
        if tx.get::<Disposal>(id).await?.is_some_and(|it| it.expires.is_some()) {
            tx.delete::<Disposal>(id).await?;
        }
        Ok(tx.commit().await?)
    }

    pub(super) async fn destroy(self: Arc<Self>, id: String, now: i64) -> Result<()> {
        let start = |disposal: &mut Disposal| {
            disposal.started = true;
            disposal.due = now + RETRY_MILLIS;
        };
        let Some(Disposal { location, .. }) = self.database.update(&id, start).await? else {
            return Ok(());
        };
        if let Location::Store(store) = &location
            && self.hsms.store(store).await?.is_none()
        {
            tracing::warn!(store, id, "key material remains in the cluster of a deleted key store");
        } else {
            let filter = Attributes::new().id(id.as_bytes());
            let (Location::Service(place) | Location::Store(place)) = &location;
            let details = json!({ "backingKeyId": id, "location": place });
            let destroy = |client: &Client| {
                let objects = client.find(filter)?;
                if !objects.is_empty() {
                    // First, so that a crash cannot leave material destroyed without its event.
                    Activity::service("kms", "DestroyKeyMaterial").details(details).record();
                }
                objects.iter().try_for_each(|object| client.destroy(object))
            };
            self.hsms.call(&location, destroy).await?;
        }
        Ok(self.database.delete::<Disposal>(&id).await?)
    }
}
