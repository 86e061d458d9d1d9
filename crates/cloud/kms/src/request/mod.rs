//! The context of one API call, which every handler receives.
//!
//! `Request` finds and authorizes keys (`lookup` and `authorization`), runs the call's transaction,
//! and builds the reply. A change always commits together with the call's CloudTrail event.

mod authorization;
mod lookup;
mod managed_keys;
mod outer_layer;

use std::sync::atomic::Ordering;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Output, PageRequest, Result, UnixMillis};
use casemate_database::{Reads, Record, Transaction};
use casemate_iam::{Call, Quota};
use serde_json::{Value, json};

pub(crate) use self::authorization::{Permission, key_fact};
pub(crate) use self::lookup::{Found, KeyUse, Reach};
pub(crate) use self::managed_keys::PREDEFINED;
use crate::model::deadline::RefusedCall;
use crate::model::key::{Key, KeyState};
use crate::model::records::LastUse;
use crate::model::{DAY, path};
use crate::object_counts::ObjectQuota;
use crate::state::{Kms, LoadedKey};
use crate::storage;
use crate::wire::{Field, Fields, Limit, Marker};

/// A key's last use is recorded at most this often, which keeps writes off the hot path.
const LAST_USE_INTERVAL: Duration = Duration::from_hours(1);
/// A refused call to a key that is pending deletion is recorded at most this often.
const REFUSAL_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct Request<'a> {
    pub(crate) kms: &'a Kms,
    pub(crate) call: &'a Call<'a>,
    /// The IAM action named after the operation.
    pub(crate) action: &'static str,
    pub(crate) reach: Reach,
}

pub(crate) fn page(marker: &Marker, limit: Limit, default: i64, max: i64) -> Result<PageRequest> {
    PageRequest::new(marker.as_deref(), Some(limit.map_or(default, |limit| limit.0.min(max))), max)
}

impl Request<'_> {
    pub(crate) fn account(&self) -> &AccountId {
        &self.call.caller.account
    }

    /// The scope of the caller's records in this region.
    pub(crate) fn scope(&self) -> String {
        path(self.account(), self.call.region)
    }

    /// The quota that applies when the call creates an HSM object for `key`. A key that needs its
    /// material imported again may exceed the normal quota a little.
    pub(crate) fn object_quota(&self, key: &Key) -> ObjectQuota {
        let default = self.kms.quotas.objects.map_or(usize::MAX, |it| it as usize);
        let quota = self.call.caller.quota_of(&key.account, Quota::HsmObjects, default);
        let quota = ObjectQuota(quota as u64);
        let has_lost_material = !key.materials.is_empty() && key.state() == KeyState::PendingImport;
        if has_lost_material { quota.with_reserve() } else { quota }
    }

    /// Starts a transaction on the records of `account`, which is not shared with other calls.
    pub(crate) async fn begin(&self, account: &AccountId, reads: Reads) -> Result<Transaction> {
        self.call.begin(&self.kms.database, account, reads).await
    }

    /// Starts the call's part of a shared transaction. See [`Call::join`].
    pub(crate) async fn join(&self, account: &AccountId, reads: Reads) -> Result<Transaction> {
        self.call.join(&self.kms.database, account, reads).await
    }

    /// Applies `change` to the stored key, and commits it with the call's event.
    pub(crate) async fn update(
        &self,
        key: &Key,
        change: impl FnOnce(&mut Key) -> Result<()>,
    ) -> Result<()> {
        let (tx, _) = self.stage(key, change).await?;
        self.commit_for(tx, &key.arn()).await
    }

    /// Commits a change that returns no result. The call's event names the key, as in CloudTrail.
    pub(crate) async fn commit_for(&self, tx: Transaction, key_arn: &str) -> Result<()> {
        self.call.record_response(&json!({ "keyId": key_arn }));
        self.call.commit(tx).await
    }

    /// Applies `change` to the stored key in a transaction that is not yet committed.
    pub(crate) async fn stage(
        &self,
        key: &Key,
        change: impl FnOnce(&mut Key) -> Result<()>,
    ) -> Result<(Transaction, Key)> {
        let mut tx = self.join(&key.account, storage::reads(key)).await?;
        let mut key = storage::reload(&mut tx, key).await?;
        change(&mut key)?;
        storage::save_shared(&mut tx, &mut key).await?;
        Ok((tx, key))
    }

    /// Commits a change, and returns `result` as the reply. The call's event also shows `result`.
    pub(crate) async fn commit(&self, tx: Transaction, result: Value) -> Result<Output> {
        self.call.record_result(&result);
        self.call.commit(tx).await?;
        self.reply(result)
    }

    /// Replies with metadata, omitting null members.
    pub(crate) fn reply(&self, mut result: Value) -> Result<Output> {
        remove_nulls(&mut result);
        self.call.reply(&result)
    }

    pub(crate) fn reply_empty(&self) -> Result<Output> {
        self.reply(json!({}))
    }

    /// Replies with the requested page of `items`, each given with its sort key.
    pub(crate) fn reply_page(
        &self,
        member: &str,
        page: &PageRequest,
        items: impl IntoIterator<Item = (String, Value)>,
    ) -> Result<Output> {
        let (items, marker) = page.select(items, |(id, _)| id.clone());
        let items: Value = items.into_iter().map(|(_, item)| item).collect();
        self.reply(json!({ member: items, "Truncated": marker.is_some(), "NextMarker": marker }))
    }

    /// Replies to a successful cryptographic operation with `key`.
    pub(crate) fn reply_used(
        &self,
        key: &LoadedKey,
        fields: &[(&str, Field<'_>)],
    ) -> Result<Output> {
        self.record_use(key);
        self.call.reply(&Fields(fields))
    }

    pub(crate) async fn last_use(&self, key: &Key) -> Result<Option<LastUse>> {
        let unsaved = self.kms.unsaved_uses().get(&key.id()).cloned();
        let saved = self.kms.database.get::<LastUse>(&key.id()).await?;
        Ok(unsaved.into_iter().chain(saved).max_by_key(|used| used.time))
    }

    /// The number of whole days for which `key` has certainly not been used. For a key that was
    /// never used, the days count from its creation.
    pub(crate) async fn days_without_use(&self, key: &Key) -> Result<i64> {
        let latest_possible = self.last_use(key).await?.map(|used| used.time + LAST_USE_INTERVAL);
        let unused = self.call.origin.time.0.since(latest_possible.unwrap_or(key.created));
        Ok((unused.as_secs() / DAY.as_secs()).cast_signed())
    }

    /// Notes that this call was refused because of the key's state, if the key is pending deletion.
    pub(crate) fn record_refusal(&self, key: &LoadedKey) {
        let (Some(deletion), time) = (key.deletion, self.call.origin.time.0) else { return };
        let recorded = UnixMillis(key.refusal_recorded_at.load(Ordering::Relaxed));
        if time >= recorded + REFUSAL_INTERVAL {
            key.refusal_recorded_at.store(time.0, Ordering::Relaxed);
            let operation = self.call.operation.into();
            let caller = self.call.caller.arn.clone();
            let call =
                RefusedCall { key: key.id(), deletion: deletion.at, operation, caller, time };
            self.kms.unsaved_refusals().insert(key.id(), call);
        }
    }

    /// Notes the use of `key` in memory, from where maintenance stores it.
    pub(crate) fn record_use(&self, key: &LoadedKey) {
        let time = self.call.origin.time.0;
        let recorded = UnixMillis(key.use_recorded_at.load(Ordering::Relaxed));
        if time >= recorded + LAST_USE_INTERVAL {
            key.use_recorded_at.store(time.0, Ordering::Relaxed);
            let request_id = self.call.origin.request_id.to_string();
            let used =
                LastUse { key: key.id(), operation: self.call.operation.into(), time, request_id };
            self.kms.unsaved_uses().insert(key.id(), used);
        }
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}
