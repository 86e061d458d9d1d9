//! Tracks when each long-term access key and each role was last used.
//!
//! A call only notes its use in memory, and skips even that if a use of the same credentials was
//! noted recently. [`Iam::save_uses`] writes the notes to the database later.

use std::collections::HashMap;
use std::sync::{MutexGuard, PoisonError};

use casemate_aws_wire::{AccountId, Region, UnixMillis, validate};
use casemate_database::{Migration, Reads, Record, Result, Schema};
use serde::{Deserialize, Serialize};

use crate::Iam;
use crate::records::AccessKey;

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-uses", migrations: &[Migration::Tables(&[LastUse::TABLE])] };

/// AWS's word for a service or region that is not known.
pub(crate) const UNKNOWN: &str = "N/A";
const PAGE: usize = 1_000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LastUse {
    /// An access key's id, or a role's unique id.
    id: String,
    account: AccountId,
    pub(crate) time: UnixMillis,
    pub(crate) service: String,
    pub(crate) region: Region,
}

impl Record for LastUse {
    const TABLE: &'static str = "iam_last_uses";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

impl Iam {
    fn unsaved_uses(&self) -> MutexGuard<'_, HashMap<String, LastUse>> {
        self.unsaved_uses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a use of the access key or role `id` in memory. The client chooses `service` and
    /// `region` in its signature, so anything but a plain name is replaced with `N/A`.
    pub(crate) fn note_use(
        &self,
        account: &AccountId,
        id: &str,
        time: UnixMillis,
        service: &str,
        region: &Region,
    ) {
        let name = |text: &str| if validate::is_region(text) { text } else { UNKNOWN }.to_owned();
        let service = name(service);
        let region = Region::new(&name(region));
        let used = LastUse { id: id.into(), account: account.clone(), time, service, region };
        self.unsaved_uses().insert(id.into(), used);
    }

    /// Returns the last use of each access key or role in `ids`. One that was never used has no
    /// entry.
    pub(crate) async fn last_uses(&self, ids: &[String]) -> Result<HashMap<String, LastUse>> {
        // Read memory before the database. A note leaves memory only after it has been stored, so
        // this order cannot miss one.
        let mut uses =
            Vec::from_iter(ids.iter().filter_map(|id| self.unsaved_uses().get(id).cloned()));
        let reads = Reads::default().records::<LastUse>(ids.iter().cloned());
        uses.extend(self.database.read_all(&reads).await?.get_many::<LastUse>(ids)?);
        uses.sort_by_key(|used| used.time);
        Ok(uses.into_iter().map(|used| (used.id.clone(), used)).collect())
    }

    /// Stores the uses that this process has noted.
    pub async fn save_uses(&self) -> Result<()> {
        let noted = Vec::from_iter(self.unsaved_uses().values().cloned());
        for noted in noted.chunks(PAGE) {
            let mut newer = Vec::new();
            for used in noted {
                if self.is_current(used).await {
                    newer.push(used.clone());
                }
            }

            let ids = Vec::from_iter(newer.iter().map(LastUse::id));
            // Use the table's own lock instead of the accounts' locks, so that saving delays no
            // account's writes.
            let mut transaction = self.database.begin_named(LastUse::TABLE).await?;
            let saved = transaction.get_many::<LastUse>(&ids).await?;
            let saved: HashMap<_, _> = saved.into_iter().map(|it| (it.id, it.time)).collect();
            newer.retain(|used| saved.get(&used.id).is_none_or(|time| *time < used.time));
            transaction.put_many(&newer).await?;
            transaction.commit().await?;

            // Keep a note that was replaced with a newer one in the meantime.
            let mut unsaved = self.unsaved_uses();
            for used in noted {
                if unsaved.get(&used.id) == Some(used) {
                    unsaved.remove(&used.id);
                }
            }
        }
        Ok(())
    }

    /// Whether the access key or role still exists. If its record cannot be read, it counts as
    /// existing, so that one error does not stop the other uses from being stored.
    async fn is_current(&self, used: &LastUse) -> bool {
        let exists = if used.id.starts_with("AROA") {
            let directory = self.directories.get(&used.account).await;
            directory.map(|it| it.by_unique_id(&used.id).is_some())
        } else if self.credentials.get(&used.id).is_some() {
            Ok(true)
        } else {
            self.database.get::<AccessKey>(&used.id).await.map(|key| key.is_some())
        };
        exists.unwrap_or(true)
    }
}
