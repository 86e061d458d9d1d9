//! How IAM's records merge. Those of one account belong together.

mod credentials;
mod entities;

use casemate_database::{Database, Draft, Merge, Record as _, Result, Rules, Shape};
use serde_json::Value;

use self::credentials::Calls;
use crate::events::DELETED_KEYS;
use crate::federation::Provider;
use crate::instance_profiles::InstanceProfile;
use crate::records::{AccessKey, Account, AccountState, Entity};
use crate::revocation::Cutoff;
use crate::uses::LastUse;

const ACCOUNT: Shape = Shape { derived: &["created", "suspensions", "resumed"], ..Shape::TAGGED };
const PROVIDER: Shape =
    Shape { sets: &["tags", "client_ids"], derived: &["created"], ..Shape::TAGGED };

fn plan_account(draft: &mut Draft<'_>) -> Result<()> {
    use AccountState::{Closed, Deleted, Deleting, Suspended};
    for mut account in draft.merge::<Account>(&ACCOUNT)? {
        if let (Some(lost), Some(current)) = (account.lost.clone(), account.current.clone()) {
            let (delete_at, is_gone) =
                (draft.end_time(), |state| matches!(state, Deleting | Deleted));
            account.adjust(|it| {
                it.suspensions = lost.suspensions.max(current.suspensions);
                // The deletion is repeated once deletions resume, and can be cancelled until then.
                if is_gone(it.state) && !is_gone(current.state) {
                    it.state = Closed { delete_at };
                }
            });
            if let (Some(result), Some(other)) = (&mut account.result, &account.alternative)
                && result.is_active()
                && !other.is_active()
            {
                result.state = Suspended;
            }
        } else if account.lost.is_none() {
            // No history removes an account's record.
            continue;
        }
        draft.account = account.lost.iter().map(|it| it.id.as_str()).collect();
        draft.accept(&account)?;
    }
    Ok(())
}

fn plan(draft: &mut Draft<'_>, calls: &Calls) -> Result<()> {
    plan_account(draft)?;
    let changed = entities::plan(draft)?;
    credentials::plan(draft, &changed, calls)?;
    draft.merge::<Provider>(&PROVIDER)?.iter().try_for_each(|it| draft.accept(it))
}

fn account_of(table: &str, record: &Value) -> Value {
    record[if table == Account::TABLE { "id" } else { "account" }].clone()
}

/// The rules for accounts, identities and credentials. It reads the events since the histories
/// diverged, to find what was done with credentials that the merge revokes.
pub async fn merge_rules(database: &Database, merge: &Merge) -> Result<Vec<Rules>> {
    const TABLES: &[&str] =
        &[Account::TABLE, Entity::TABLE, AccessKey::TABLE, Provider::TABLE, InstanceProfile::TABLE];
    let mut calls = Calls::default();
    for Account { id, .. } in database.all().await? {
        casemate_events::visit_own_changes(database, merge, &id, &mut |it| calls.add(it)).await?;
    }
    Ok(vec![
        Rules::new(TABLES, account_of, move |draft| plan(draft, &calls)),
        Rules::quiet(&[Cutoff::TABLE, DELETED_KEYS, LastUse::TABLE]),
        Rules::skipped(&["iam_session_expiries"]),
    ])
}
