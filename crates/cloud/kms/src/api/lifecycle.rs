//! Enabling, disabling and scheduled deletion.

use std::sync::Arc;

use casemate_aws_wire::{Output, Result, Timestamp, UnixMillis};
use serde_json::json;

use crate::errors::{ensure, invalid_state};
use crate::model::grant::GrantTokens;
use crate::model::key::{Deletion, Key, KeyState};
use crate::request::{Permission, Request};
use crate::state::LoadedKey;
use crate::wire::{KeyId, Number, input};

input! {
    struct Named { key_id: KeyId }
    struct Schedule { key_id: KeyId, pending_window_in_days: Option<Number<7, 30>> }
}

pub(super) async fn enable(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    set_enabled(request, &key, true).await
}

pub(super) async fn disable(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = key_to_withdraw(request, &input.key_id, &[]).await?;
    set_enabled(request, &key, false).await
}

/// Authorizes `DisableKey` or `ScheduleKeyDeletion`. It adds the condition key with the days since
/// the key's last use, so that a policy can protect a key that is still in use.
async fn key_to_withdraw(
    request: &Request<'_>,
    name: &str,
    conditions: &[(&str, &str)],
) -> Result<Arc<LoadedKey>> {
    let found = request.find(name).await?;
    let days = request.days_without_use(&found.key).await?.to_string();
    let conditions = [conditions, &[("kms:trailingdayswithoutkeyusage", &days)]].concat();
    request.admit(found, Permission::with(&conditions), &GrantTokens(Vec::new())).await
}

async fn set_enabled(request: &Request<'_>, key: &Key, enabled: bool) -> Result<Output> {
    let change = |key: &mut Key| {
        let state = key.state();
        ensure(matches!(state, KeyState::Enabled | KeyState::Disabled), || key.state_error(state))?;
        key.enabled = enabled;
        Ok(())
    };
    request.update(key, change).await?;
    request.reply_empty()
}

pub(super) async fn schedule_deletion(request: &Request<'_>, input: Schedule) -> Result<Output> {
    let window_days = input.pending_window_in_days.map_or(30, |days| days.0);
    let conditions = [("kms:schedulekeydeletionpendingwindowindays", &*window_days.to_string())];
    let key = key_to_withdraw(request, &input.key_id, &conditions).await?;

    let lag = request.kms.hsms.control_plane(|it| it.clock_lag()).await?;
    let change = |key: &mut Key| {
        key.require_not_deleting()?;
        key.enabled = false;
        key.deletion = Some(Deletion { window_days, at: None });
        key.start_deletion_window(UnixMillis::now());
        // Add the known lag of this clock, so that a slow clock cannot shorten the waiting period.
        key.deletion = key.deletion.map(|it| Deletion { at: it.at.map(|at| at + lag), ..it });
        Ok(())
    };
    let (tx, key) = request.stage(&key, change).await?;

    key.store.iter().for_each(|id| request.call.record_additional("customKeyStoreId", id));
    let result = json!({
        "KeyId": key.arn(),
        "KeyState": key.state(),
        "DeletionDate": key.deletion.and_then(|deletion| deletion.at).map(Timestamp),
        "PendingWindowInDays": window_days,
    });
    request.commit(tx, result).await
}

pub(super) async fn cancel_deletion(request: &Request<'_>, input: Named) -> Result<Output> {
    let key = request.key(&input.key_id).await?;
    let not_pending = || invalid_state(format!("{} is not pending deletion.", key.arn));
    let cancel = |key: &mut Key| key.deletion.take().map(drop).ok_or_else(not_pending);
    let (tx, _) = request.stage(&key, cancel).await?;
    request.commit(tx, json!({ "KeyId": key.arn })).await
}
