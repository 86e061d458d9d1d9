//! Runs the keys' `Timer` records: deletion of keys, expiry of imported material, and automatic
//! rotation.

use std::sync::Arc;
use std::time::Instant;

use casemate_aws_wire::{Error, Result, UnixMillis};
use casemate_database::Record as _;
use casemate_events::PendingEvent;
use casemate_events::tasks;
use casemate_iam::{Account, Activity};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::last_records::{LastRecords, digest};
use super::{INTERVAL, LEASE, LEASE_NAME, RETRY, report};
use crate::model::key::{Key, RotationType};
use crate::model::records::Timer;
use crate::model::writes;
use crate::object_counts::ObjectQuota;
use crate::state::Kms;
use crate::{material, storage};

const BATCH: usize = 100;

/// Builds the CloudTrail event for something that KMS did to `key` without a request.
fn event(name: &str, key: &Key, details: Value) -> Activity {
    let event = Activity::service("kms", name).account(&key.account).region(&key.region);
    event.resource(&key.arn()).details(details)
}

impl Kms {
    pub(super) async fn keep_running_timers(self: Arc<Self>, holder: &str) {
        let mut after = String::new();
        let mut pause = INTERVAL;
        let last_records = Arc::<LastRecords>::default();
        loop {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            let waiting = last_records.count();
            let result = self.run_timers(holder, &mut after, &last_records).await;

            let has_advanced = matches!(result, Ok(true)) || last_records.count() > waiting;
            // While a backlog shrinks, the pause is at most half of the last batch's duration. That
            // is fast, and still leaves the database time for API calls.
            let has_backlog = has_advanced && !after.is_empty();
            pause = if has_backlog { INTERVAL.min(began.elapsed() / 2) } else { INTERVAL };

            tasks::note("run scheduled rotations and deletions", &result);
        }
    }

    /// Runs one batch of due timers, and returns whether any of them was completed.
    ///
    /// `after` is the cursor for the next batch. Without a cursor, deletions that have to wait
    /// would fill every batch and block the rotations that are due later.
    async fn run_timers(
        self: &Arc<Self>,
        holder: &str,
        after: &mut String,
        last_records: &Arc<LastRecords>,
    ) -> Result<bool> {
        let mut timers = self.database.page::<Timer>("", after, BATCH).await?;
        timers.retain(|timer| timer.due <= UnixMillis::now());

        if timers.is_empty() && after.is_empty() {
            last_records.clear();
        }
        *after = timers.get(BATCH - 1).map(Timer::id).unwrap_or_default();

        if timers.is_empty() || !self.database.acquire_lease(LEASE_NAME, holder, LEASE).await? {
            return Ok(false);
        }

        let time = self.deletion_time().await;
        let mut has_ended = false;
        let run = |timer| Arc::clone(self).run_timer(timer, time, Arc::clone(last_records));
        let mut tasks = JoinSet::from_iter(timers.into_iter().map(run));
        while let Some(result) = tasks.join_next().await {
            report(result.map_err(Error::internal).flatten().map(|ended| has_ended |= ended));
        }
        Ok(has_ended)
    }

    /// Does whatever is due for the timer's key, and returns whether the timer was completed.
    /// Without a `deletion_time`, nothing is deleted or expired, but the key is still rotated.
    async fn run_timer(
        self: Arc<Self>,
        timer: Timer,
        deletion_time: Option<UnixMillis>,
        last_records: Arc<LastRecords>,
    ) -> Result<bool> {
        let now = UnixMillis::now();
        let must_rotate = |key: &Key| key.next_rotation().is_some_and(|time| time <= now);
        let has_expired =
            |end: Option<UnixMillis>| end.zip(deletion_time).is_some_and(|(end, now)| end <= now);

        let Some(key) = self.database.get::<Key>(&timer.key).await? else {
            self.database.delete::<Timer>(&timer.id()).await?;
            return Ok(true);
        };

        if !has_expired(Some(timer.due)) && !must_rotate(&key) {
            return Ok(false);
        }

        // An owner who is shut out of the account cannot cancel a deletion, so the deletion waits.
        let is_held = |owner: Option<Account>| {
            owner.zip(deletion_time).is_some_and(|(owner, now)| owner.holds_deletions(now))
        };
        if key.deletion.is_some() && is_held(self.database.get(&key.account).await?) {
            return Ok(false);
        }

        let must_delete = |key: &Key| has_expired(key.deletion.and_then(|deletion| deletion.at));
        if must_delete(&key)
            && self.hsms.requires_shipping()
            && !last_records.has_shipped(&self.database, &key).await?
        {
            return Ok(false);
        }

        let checked = digest(&key)?;
        let mut tx = self.database.begin_for(&key.account).await?;
        tx.delete::<Timer>(&timer.id()).await?;
        let Some(mut key) = tx.get::<Key>(&timer.key).await? else {
            tx.commit().await?;
            return Ok(true);
        };

        if must_delete(&key) {
            // The checks above ran outside the transaction. Try again later if they are outdated.
            if digest(&key)? != checked || is_held(tx.get(&key.account).await?) {
                return Ok(false);
            }
            let arn = key.arn();
            let deleted = event("DeleteKey", &key, json!({ "keyId": key.id }));
            storage::remove(&mut tx, key).await?;
            deleted.commit(tx).await?;
            tracing::info!(key = arn, "deleted a KMS key after its waiting period");
            return Ok(true);
        }

        let mut expired = Vec::new();
        for material in key.all_materials() {
            if has_expired(material.valid_to) {
                expired.push(material.id.clone());
                storage::discard(&mut tx, material).await?;
            }
        }

        // For a rotation, the timer is first set to a retry. A successful rotation replaces it.
        let rotate = must_rotate(&key);
        let next = if rotate { Some(now + RETRY) } else { key.next_event() };
        tx.apply(writes::save_with_timer(&mut key, next)?).await?;

        let expiry = |id| event("DeleteExpiredKeyMaterial", &key, json!({ "keyMaterialId": id }));
        let events = Vec::from_iter(expired.into_iter().map(|id| expiry(id).pending()));
        PendingEvent::commit(tx, &events).await?;

        if rotate {
            let generated =
                self.next_material(&key, ObjectQuota::NONE, RotationType::Automatic).await?;
            let object = generated.as_ref().and_then(|it| it.object.clone());
            let store = async {
                let mut tx = self.database.begin_for(&key.account).await?;
                material::rotate(&mut tx, &key, generated, RotationType::Automatic).await?;
                event("RotateKey", &key, json!({ "rotationType": "AUTOMATIC" })).commit(tx).await?;
                Ok(())
            };
            self.storing(&key.account, object, store).await?;
        }
        Ok(true)
    }
}
