//! Finds the account that uses the most of each resource, and the accounts that exceed a default
//! quota which this installation does not enforce.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Timestamp};
use casemate_health::{Usage, User};
use casemate_iam::{DefaultQuota, Quota};
use casemate_installation::error::Result;

use crate::monitor::Monitor;
use crate::sources::Sources;

fn note_excess(usage: &mut Usage, quota: Quota, account: Option<AccountId>) {
    usage.unenforced.remove(quota.name());
    usage.unenforced.extend(account.map(|it| (quota.name().into(), it)));
}

/// Polls the usage that this front end tracks in memory.
pub(crate) fn poll_local(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let on_use = sources.database.on_use();
    let mut bytes = BTreeMap::new();
    on_use.add_up(&mut bytes);
    monitor.preloader.get().inspect(|it| it.add_up(&mut bytes));
    // Keep only accounts. The cached outer keys of an external key store are charged to the store.
    bytes.retain(|owner, _| casemate_aws_wire::validate::is_account(owner));
    let bytes = bytes.into_iter().map(|(owner, bytes)| (AccountId::new(&owner), bytes)).collect();

    let oversized = on_use.oversized();
    let unthrottled = sources.iam.unthrottled_account();
    monitor.update(|seen| {
        seen.usage.memory = User::largest(&bytes);
        seen.usage.oversized = oversized;
        note_excess(&mut seen.usage, Quota::Bytes, unthrottled);
    });
    Ok(())
}

/// Returns the account that exceeds an unenforced default quota the most. Accounts with their own
/// value for the quota are skipped. `unit` converts the quota to the unit of `amounts`.
fn beyond_default(
    Sources { runtime, iam, .. }: &Sources,
    (quota, default, unit): (Quota, Option<DefaultQuota>, u64),
    mut amounts: BTreeMap<AccountId, u64>,
) -> Result<Option<AccountId>> {
    let Some(default) = default.filter(|it| !it.is_enforced) else { return Ok(None) };
    let own = runtime.block_on(iam.accounts_with(quota))?;
    amounts.retain(|id, amount| *amount > u64::from(default.value) * unit && !own.contains_key(id));
    Ok(User::largest(&amounts).map(|it| it.account))
}

/// Polls the usage that the database records.
pub(crate) fn poll_stored(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, quotas, .. } = sources;
    let month = format!("{:.7}", Timestamp::now().iso8601());
    let recorded = runtime.block_on(casemate_events::monthly_bytes(database, &month))?;
    let objects = runtime.block_on(casemate_kms::objects_by_account(database))?;
    let stored = runtime.block_on(casemate_iam::stored_bytes_by_account(database))?;
    let largest = [&recorded, &objects, &stored].map(User::largest);

    let many_objects = beyond_default(sources, (Quota::HsmObjects, quotas.objects, 1), objects)?;
    let many_bytes =
        beyond_default(sources, (Quota::StoredBytes, quotas.stored_mib, 1 << 20), stored)?;

    monitor.update(|seen| {
        let usage = &mut seen.usage;
        [usage.recorded_bytes, usage.objects, usage.stored_bytes] = largest;
        note_excess(usage, Quota::HsmObjects, many_objects);
        note_excess(usage, Quota::StoredBytes, many_bytes);
    });
    Ok(())
}
