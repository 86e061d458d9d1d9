//! How many keys each account has.

use std::collections::BTreeMap;

use casemate_aws_wire::AccountId;
use casemate_database::{Database, Result};

use crate::model::records::KeyCount;

/// The keys that count against each account's quotas, added up over the regions.
pub async fn keys_by_account(database: &Database) -> Result<BTreeMap<AccountId, u64>> {
    crate::migrate(database).await?;
    let mut accounts = BTreeMap::<AccountId, u64>::new();
    for count in database.all::<KeyCount>().await? {
        // The other owners are custom key stores.
        if let Some((account, _region)) = count.owner.split_once('/') {
            *accounts.entry(AccountId::new(account)).or_default() += count.keys as u64;
        }
    }
    Ok(accounts)
}
