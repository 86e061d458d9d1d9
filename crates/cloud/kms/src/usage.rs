//! Reports how many keys each account has, and which tables count towards its stored bytes.

use std::collections::BTreeMap;

use casemate_aws_wire::AccountId;
use casemate_database::{Database, Owned, Record as _, Result};

use crate::model::external::ExternalStore;
use crate::model::grant::{Grant, Retirable};
use crate::model::key::Key;
use crate::model::records::{Alias, KeyCount, Store};
use crate::model::search::SearchEntry;

/// The keys that count against each account's quotas, added up over the regions.
pub async fn keys_by_account(database: &Database) -> Result<BTreeMap<AccountId, u64>> {
    crate::migrate(database).await?;
    let mut accounts = BTreeMap::<AccountId, u64>::new();
    for count in database.all::<KeyCount>().await? {
        // An owner with a slash is an account in a region. The other owners are custom key stores.
        if let Some((account, _region)) = count.owner.split_once('/') {
            *accounts.entry(AccountId::new(account)).or_default() += count.keys as u64;
        }
    }
    Ok(accounts)
}

const KEYS: Owned = Owned::by_scope(Key::TABLE);
const GRANTS: Owned = Owned::under(Grant::TABLE, &KEYS);

/// The tables whose records count against an account's stored bytes.
pub const OWNED_TABLES: &[Owned] = &[
    KEYS,
    GRANTS,
    Owned::copies(Retirable::TABLE, &GRANTS),
    Owned::by_scope(Alias::TABLE),
    Owned::by_scope(SearchEntry::TABLE),
    Owned::by_scope(Store::TABLE),
    Owned::by_scope(ExternalStore::TABLE),
];
