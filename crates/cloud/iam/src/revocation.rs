//! The operator's commands that revoke access keys: one key, a root user's keys, or all keys of an
//! account or of the installation. Revoking a key also ends the sessions that were obtained with
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Code, Error, Result, UnixMillis};
use casemate_database::{Migration, Record, Schema, Transaction};
use casemate_events::PendingEvent;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::accounts::existing;
use crate::caller::Source;
use crate::records::AccessKey;
use crate::{Activity, Credentials, Iam};

const PAGE: usize = 200;
const UNLOCKED_PASSES: usize = 3;

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-cutoffs", migrations: &[Migration::Tables(&[Cutoff::TABLE])] };

/// The time at which the operator last revoked a whole class of credentials. A merge of backup
/// histories restores no credentials of that class that were created before this time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Cutoff {
    /// The class: `*` for all accounts, `ACCOUNT` for one account, or `ACCOUNT/root` for its root
    /// user.
    id: String,
    pub(crate) time: UnixMillis,
}

impl Record for Cutoff {
    const TABLE: &'static str = "iam_cutoffs";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl Cutoff {
    /// Returns the ids of the cutoffs that can apply to `key`.
    pub(crate) fn ids_for(key: &AccessKey) -> [String; 3] {
        ["*".into(), key.account.to_string(), format!("{}/root", key.owner)]
    }
}

/// How many of an account's credentials were ended.
#[derive(Clone, Copy, Default)]
pub struct Ended {
    /// Long-term access keys.
    pub access_keys: usize,
    /// Unexpired sessions.
    pub sessions: usize,
}

/// The numbers of ended credentials, by the account to which they belonged.
pub type EndedByAccount = BTreeMap<AccountId, Ended>;

/// How a long-term key is revoked. A session is always deleted.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Deactivate,
    Delete,
}

fn source(key: &AccessKey) -> Option<&Source> {
    key.session.as_ref()?.source.as_ref()
}

/// Whether the session `key` may have been obtained with the session `earlier`. A session records
/// only the start of its role chain, so any session that has the same start and is further along
/// may have been.
fn may_follow(key: &AccessKey, earlier: &AccessKey) -> bool {
    let (Some(own), Some(other)) = (source(key), source(earlier)) else { return false };
    own.access_key_id == other.access_key_id && own.steps > other.steps
}

/// Deactivates or deletes `key`, and counts it in `ended`.
async fn end(
    transaction: &mut Transaction,
    mut key: AccessKey,
    ending: Ending,
    ended: &mut EndedByAccount,
) -> casemate_database::Result<()> {
    let counts = ended.entry(key.account.clone()).or_default();
    match &key.session {
        Some(session) => counts.sessions += usize::from(session.expires > UnixMillis::now()),
        None => counts.access_keys += 1,
    }

    if key.session.is_some() || ending == Ending::Delete {
        return key.delete(transaction).await;
    }
    key.deactivate();
    transaction.put(&key).await
}

impl Iam {
    /// Revokes the `selected` credentials. Returns the last transaction uncommitted, so that the
    /// caller can add its event.
    ///
    /// Most credentials are revoked page by page in short transactions. Their holder can obtain new
    /// credentials meanwhile, so a final transaction locks out all writers and revokes the
    /// credentials written since the last such pass began. Any write after that finds that its
    /// caller has been revoked.
    async fn end_credentials(
        &self,
        ending: Ending,
        selected: impl Fn(&AccessKey) -> bool + Sync,
    ) -> Result<(Transaction, EndedByAccount)> {
        let is_pending =
            |key: &AccessKey| (key.active || ending == Ending::Delete) && selected(key);

        let mut ended = EndedByAccount::new();
        let mut bookmark = self.database.bookmark();
        for pass in 1..=UNLOCKED_PASSES {
            let count = self.end_by_pages(ending, &is_pending, &mut ended).await?;
            if count <= PAGE || pass == UNLOCKED_PASSES {
                break;
            }
            // This pass wrote many records, which the final transaction would have to read under
            // its lock. Run another pass from a new bookmark instead.
            bookmark = self.database.bookmark();
        }

        let mut transaction = self.database.begin().await?;
        let written = transaction.written_since::<AccessKey>(&bookmark).await?;
        if let Some(mut written) = written {
            written.retain(is_pending);
            for key in written {
                end(&mut transaction, key, ending, &mut ended).await?;
            }
            return Ok((transaction, ended));
        }

        // The journal cannot tell what was written since the bookmark, so scan all keys under the
        // lock.
        let mut after = String::new();
        loop {
            let pending = self.next_keys(&mut after, &is_pending).await?;
            if pending.is_empty() {
                return Ok((transaction, ended));
            }
            for key in pending {
                end(&mut transaction, key, ending, &mut ended).await?;
            }
        }
    }

    /// Revokes the `selected` credentials with one transaction for each page. Returns the number of
    /// credentials found.
    async fn end_by_pages(
        &self,
        ending: Ending,
        selected: &(dyn Fn(&AccessKey) -> bool + Sync),
        ended: &mut EndedByAccount,
    ) -> Result<usize> {
        let mut after = String::new();
        let mut count = 0;
        loop {
            let pending = self.next_keys(&mut after, selected).await?;
            if pending.is_empty() {
                return Ok(count);
            }
            count += pending.len();

            let ids = Vec::from_iter(pending.into_iter().map(|key| key.id));
            let mut transaction = self.database.begin().await?;
            let current = transaction.get_many(&ids).await?;
            for key in current {
                end(&mut transaction, key, ending, ended).await?;
            }
            transaction.commit().await?;
        }
    }

    /// Scans on from the id `after` until a page has `selected` keys, and returns those keys. An
    /// empty result means that the scan is complete.
    async fn next_keys(
        &self,
        after: &mut String,
        selected: &(dyn Fn(&AccessKey) -> bool + Sync),
    ) -> Result<Vec<AccessKey>> {
        loop {
            let mut page = self.database.scan::<AccessKey>(after, PAGE).await?;
            let Some(last) = page.last() else { return Ok(page) };
            after.clone_from(&last.id);
            page.retain(selected);
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Deletes all of the account's access keys and sessions. Returns the last transaction
    /// uncommitted.
    pub(crate) async fn delete_credentials(&self, account: &AccountId) -> Result<Transaction> {
        Ok(self.end_credentials(Ending::Delete, |key| key.account == account).await?.0)
    }

    /// Replaces all of the root user's access keys with `credentials`, and ends the sessions
    /// obtained with the earlier keys.
    pub async fn set_root_credentials(
        &self,
        account: &AccountId,
        credentials: &Credentials,
    ) -> Result<()> {
        existing(account, self.database.get(account).await?)?;
        let key = self.access_key(account, account, credentials).await?;

        let of_root = |key: &AccessKey| {
            key.owner == *account || source(key).is_some_and(|it| it.owner == *account)
        };
        let (mut transaction, _) = self.end_credentials(Ending::Delete, of_root).await?;

        transaction
            .put(&Cutoff {
                id: format!("{account}/root"),
                time: key.created - Duration::from_millis(1),
            })
            .await?;
        self.commit_root_key(transaction, &key, "ResetRoot").await
    }

    /// Deactivates a long-term key or ends a session, and ends the sessions obtained with it.
    pub async fn disable_access_key(&self, id: &str) -> Result<EndedByAccount> {
        let named = self.database.get::<AccessKey>(id).await?;
        let selected = |key: &AccessKey| {
            key.id == id
                || source(key).is_some_and(|it| it.access_key_id == id)
                || named.as_ref().is_some_and(|named| may_follow(key, named))
        };
        let (transaction, ended) = self.end_credentials(Ending::Deactivate, selected).await?;

        // The key itself may have been deleted while its sessions remain. They then give the
        // account.
        let account = named.map(|key| key.account).or_else(|| ended.keys().next().cloned());
        let missing = || Error::new(Code::NoSuchEntity, "The access key does not exist.");
        let event = Activity::operator("DisableAccessKey").account(&account.ok_or_else(missing)?);
        event.details(json!({ "accessKeyId": id })).commit(transaction).await?;
        Ok(ended)
    }

    /// Deletes the access keys and sessions of one account, or of all accounts if `account` is
    /// `None`. A session counts as belonging to every account in its role chain.
    pub async fn revoke_credentials(&self, account: Option<&AccountId>) -> Result<EndedByAccount> {
        if let Some(id) = account {
            existing(id, self.database.get(id).await?)?;
        }

        let selected = |key: &AccessKey| {
            let on_chain = |id: &str| key.session.iter().any(|it| it.suspensions.contains_key(id));
            account.is_none_or(|id| key.account == id || on_chain(id))
        };
        let (mut transaction, mut ended) = self.end_credentials(Ending::Delete, selected).await?;

        transaction
            .put(&Cutoff {
                id: account.map_or("*", AccountId::as_str).into(),
                time: UnixMillis::now(),
            })
            .await?;

        if let Some(id) = account {
            ended.entry(id.clone()).or_default();
        }
        let events = Vec::from_iter(ended.iter().map(|(account, ended)| {
            let details = json!({ "accessKeys": ended.access_keys, "sessions": ended.sessions });
            Activity::operator("RevokeCredentials").account(account).details(details).pending()
        }));
        PendingEvent::commit(transaction, &events).await?;
        Ok(ended)
    }
}
