//! Declares how IAM's records merge when lost writes are brought back from the backup store.
//!
//! The records of one account form one unit. The planner merges the account, its entities, its
//! access keys and its identity providers, in that order. `casemate_database::Merge` runs the
//! planner, and applies the common three-way rule.

mod calls;
mod credentials;
mod entities;

use std::sync::Arc;

use casemate_database::{Draft, Record as _, Result, Rules, Shape};

pub use self::calls::InterimCalls;
use crate::events::KeyOwner;
use crate::federation::Provider;
use crate::instance_profiles::InstanceProfile;
use crate::records::{AccessKey, Account, AccountState, Entity};
use crate::revocation::Cutoff;
use crate::sessions::Expiry;
use crate::stored_bytes::StoredBytes;
use crate::uses::LastUse;

const ACCOUNT: Shape = Shape {
    derived: &["created", "suspensions", "resumed"],
    has_waiting_period: true,
    ..Shape::PLAIN
};
const PROVIDER: Shape =
    Shape { sets: &["tags", "client_ids"], derived: &["created"], ..Shape::TAGGED };

fn plan_account(draft: &mut Draft<'_>, calls: &InterimCalls) -> Result<()> {
    use AccountState::{Closed, Deleted, Deleting, Suspended};
    for mut account in draft.merge::<Account>(&ACCOUNT)? {
        if let (Some(lost), Some(current)) = (account.lost.clone(), account.current.clone()) {
            let delete_at = draft.end_time();
            let is_gone = |state| matches!(state, Deleting | Deleted);
            account.adjust(|it| {
                it.suspensions = lost.suspensions.max(current.suspensions);
                // The merge deletes nothing. The account is closed instead, so that its deletion
                // runs once deletions resume, and can be cancelled until then.
                if is_gone(it.state) && !is_gone(current.state) {
                    it.state = Closed { delete_at };
                }
            });

            // In a conflict about whether the account is active, it is suspended until the
            // decision.
            if let (Some(result), Some(other)) = (&mut account.result, &account.alternative)
                && result.is_active()
                && !other.is_active()
            {
                result.state = Suspended;
            }
        } else if account.lost.is_none() {
            // An account's record is never removed, so its absence from the lost history is not a
            // deletion.
            continue;
        }

        draft.account = account.lost.as_ref().map(|it| it.id.clone()).unwrap_or_default();
        calls.review(draft, &mut account, Account::is_active, |it| vec![it.id.to_string()]);
        draft.accept(&account)?;
    }
    Ok(())
}

fn plan(draft: &mut Draft<'_>, calls: &InterimCalls) -> Result<()> {
    plan_account(draft, calls)?;
    let changed = entities::plan(draft, calls)?;
    credentials::plan(draft, &changed, calls)?;
    for mut provider in draft.merge::<Provider>(&PROVIDER)? {
        calls.review(draft, &mut provider, |it| it.client_ids.clone(), |it| vec![it.arn()]);
        draft.accept(&provider)?;
    }
    Ok(())
}

/// The rules for accounts, identities and credentials.
#[must_use]
pub fn merge_rules(calls: Arc<InterimCalls>) -> Vec<Rules> {
    const TABLES: &[(&str, &[&str])] = &[
        (Account::TABLE, &["id"]),
        (Entity::TABLE, &["account"]),
        (AccessKey::TABLE, &["account"]),
        (Provider::TABLE, &["account"]),
        (InstanceProfile::TABLE, &["account"]),
    ];
    vec![
        Rules::new(TABLES, move |draft| plan(draft, &calls)),
        crate::quotas::merge_rules(),
        Rules::quiet(&[Cutoff::TABLE, KeyOwner::TABLE, LastUse::TABLE]),
        Rules::skipped(&[Expiry::TABLE, StoredBytes::TABLE]),
    ]
}
