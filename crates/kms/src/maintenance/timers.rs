//! Deletion of keys, expiry of imported material, and automatic rotation.

use std::sync::Arc;

use casemate_aws_wire::{Result, now_millis};
use casemate_database::Record as _;
use casemate_events::PendingEvent;
use casemate_iam::{Account, Activity};
use serde_json::{Value, json};

use super::RETRY_MILLIS;
use crate::model::key::{Key, RotationType};
use crate::model::records::Timer;
use crate::state::Kms;
use crate::{material, storage};

/// AWS's event for something that KMS did by itself.
fn event(name: &str, key: &Key, details: Value) -> Activity {
    let event = Activity::service("kms", name).account(&key.account).region(&key.region);
    event.resource(&key.arn()).details(details)
}

impl Kms {
    /// Without a `deletion_time`, it only rotates.
    pub(super) async fn run_timer(
        self: Arc<Self>,
        timer: Timer,
        deletion_time: Option<i64>,
    ) -> Result<()> {
        let now = now_millis();
        let must_rotate = |key: &Key| key.next_rotation().is_some_and(|time| time <= now);
        let is_over =
            |end: Option<i64>| end.zip(deletion_time).is_some_and(|(end, now)| end <= now);
        let Some(key) = self.database.get::<Key>(&timer.key).await? else {
            return Ok(self.database.delete::<Timer>(&timer.id()).await?);
        };
        if !is_over(Some(timer.due)) && !must_rotate(&key) {
            return Ok(());
        }
        let is_held = |owner: Option<Account>| {
            owner.zip(deletion_time).is_some_and(|(owner, now)| owner.holds_deletions(now))
        };
        if key.deletion.is_some() && is_held(self.database.get(&key.account).await?) {
            return Ok(());
        }
        let mut tx = self.database.begin_for(&key.account).await?;
        tx.delete::<Timer>(&timer.id()).await?;
        let Some(mut key) = tx.get::<Key>(&timer.key).await? else { return Ok(tx.commit().await?) };
        if is_over(key.deletion.and_then(|deletion| deletion.at)) {
            if is_held(tx.get(&key.account).await?) {
                return Ok(());
            }
            let (arn, deleted) = (key.arn(), event("DeleteKey", &key, json!({ "keyId": key.id })));
            storage::remove(&mut tx, key).await?;
            deleted.commit(tx).await?;
            tracing::info!(key = arn, "deleted a KMS key after its waiting period");
            return Ok(());
        }
        let mut expired = Vec::new();
        for material in key.all_materials() {
            if is_over(material.valid_to) {
                expired.push(material.id.clone());
                storage::discard(&mut tx, material).await?;
            }
        }
        let rotate = must_rotate(&key);
        let next = if rotate { Some(now + RETRY_MILLIS) } else { key.next_event() };
        storage::set_timer(&mut tx, &mut key, next).await?;
        storage::put(&mut tx, &key).await?;
        let expiry = |id| event("DeleteExpiredKeyMaterial", &key, json!({ "keyMaterialId": id }));
        let events = Vec::from_iter(expired.into_iter().map(|id| expiry(id).pending()));
        PendingEvent::commit(tx, &events).await?;
        if rotate {
            let generated = self.next_material(&key, RotationType::Automatic).await?;
            let object = generated.as_ref().and_then(|it| it.object.clone());
            let store = async {
                let mut tx = self.database.begin_for(&key.account).await?;
                material::rotate(&mut tx, &key, generated, RotationType::Automatic).await?;
                event("RotateKey", &key, json!({ "rotationType": "AUTOMATIC" })).commit(tx).await?;
                Ok(())
            };
            self.storing(object, store).await?;
        }
        Ok(())
    }
}
