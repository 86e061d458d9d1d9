//! Loads what authentication needs ahead of use.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_database::{
    Charge, Error, Evict, Loaded, Preloader, Record as _, Result, Source, View as _,
};

use crate::Iam;
use crate::authentication::Credential;
use crate::records::{AccessKey, Account, Entity};

pub(crate) const CREDENTIALS: Source<Iam> = Source {
    name: "credentials",
    table: AccessKey::TABLE,
    rules: &[(AccessKey::TABLE, Evict::Id)],
    release: |iam, id| iam.credentials.release(id),
};

const ACCOUNTS: Source<Iam> = Source {
    name: "accounts",
    table: Account::TABLE,
    rules: &[(Account::TABLE, Evict::Id), (Entity::TABLE, Evict::Scope)],
    release: |iam, id| iam.directories.release(id),
};

impl Iam {
    /// Keeps all credentials and accounts in memory, as far as they fit.
    pub fn preload(self: &Arc<Self>, preloader: &Arc<Preloader>) {
        self.preload.get_or_init(|| preloader.fill(CREDENTIALS, self, load_credentials));
        preloader.fill(ACCOUNTS, self, load_accounts);
    }
}

async fn load_credentials(iam: Arc<Iam>, ids: Vec<String>, _room: usize) -> Result<Loaded> {
    let reservation = iam.credentials.reserve(&ids);
    let keys = iam.database.get_many::<AccessKey>(&reservation.keys()).await?;
    let accounts = BTreeSet::from_iter(keys.iter().map(|key| key.account.to_string()));
    let accounts = iam.database.get_many::<Account>(&Vec::from_iter(accounts)).await?;
    // A key whose account has no record is refused when it is used.
    let accounts = BTreeSet::from_iter(accounts.into_iter().map(|account| account.id));
    for key in keys.into_iter().filter(|key| key.active && accounts.contains(&key.account)) {
        reservation.store(&key.id(), Credential::new(key));
    }
    Ok(ids.iter().map(|id| iam.credentials.keep_charged(id)).collect())
}

async fn load_accounts(iam: Arc<Iam>, ids: Vec<String>, mut room: usize) -> Result<Loaded> {
    iam.suspensions.get("").await?;
    iam.quotas.get("").await?;
    let mut loaded = Vec::new();
    for id in &ids {
        iam.directories.keep(id);
        let bytes = match iam.directories.get(id).await {
            // It is reported, and must not keep the other accounts out.
            Err(Error::TooLarge(_)) => {
                iam.directories.release(id);
                0
            }
            directory => directory?.footprint(),
        };
        loaded.push(Some(Charge::new(id, bytes)));
        let Some(left) = room.checked_sub(bytes) else { break };
        room = left;
    }
    Ok(loaded)
}
