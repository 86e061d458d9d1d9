//! Finds the largest user of each resource, and the accounts beyond a quota that is not enforced.

use std::collections::BTreeMap;

use casemate_aws_wire::{AccountId, Timestamp};
use casemate_backend::error::Result;
use casemate_health::{Usage, User};
use casemate_iam::Quota;

use crate::monitor::Monitor;
use crate::sources::Sources;

fn note_excess(usage: &mut Usage, quota: Quota, account: Option<AccountId>) {
    usage.unenforced.remove(quota.name());
    usage.unenforced.extend(account.map(|it| (quota.name().into(), it)));
}

/// What this front end knows by itself.
pub(crate) fn poll_local(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let on_use = sources.database.on_use();
    let mut bytes = BTreeMap::new();
    on_use.add_up(&mut bytes);
    monitor.preloader.get().inspect(|it| it.add_up(&mut bytes));
    // The outer keys of an external key store are charged to that store.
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

pub(crate) fn poll_stored(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let Sources { database, runtime, iam, quotas, .. } = sources;
    let month = format!("{:.7}", Timestamp::now().iso8601());
    let bytes = runtime.block_on(casemate_events::monthly_bytes(database, &month))?;
    let mut objects = runtime.block_on(casemate_kms::objects_by_account(database))?;
    let largest = User::largest(&objects);

    let own = runtime.block_on(iam.accounts_with(Quota::HsmObjects))?;
    let unenforced = quotas.objects.filter(|it| !it.is_enforced);
    objects.retain(|account, count| {
        unenforced.is_some_and(|it| *count > it.value.into()) && !own.contains_key(account)
    });

    monitor.update(|seen| {
        seen.usage.objects = largest;
        seen.usage.recorded_bytes = User::largest(&bytes);
        note_excess(
            &mut seen.usage,
            Quota::HsmObjects,
            User::largest(&objects).map(|it| it.account),
        );
    });
    Ok(())
}
