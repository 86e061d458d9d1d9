//! Stores temporary credentials within their quotas, and deletes them after they expire.

use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Code, Error, Result, UnixMillis};
use casemate_database::{Migration, Range, Reads, Record, Schema, Transaction, Withheld, Writes};
use serde::{Deserialize, Serialize};

use crate::caller::Source;
use crate::events::remember_deleted_key;
use crate::limits::{SESSIONS_PER_ACCOUNT, SESSIONS_PER_PRINCIPAL};
use crate::records::{AccessKey, Account, Entity, SESSIONS};
use crate::session_counts::{Holder, REUSED_FROM};
use crate::uses::LastUse;
use crate::withheld::{is_withheld, refusal_id};
use crate::writing::confirm_entities;
use crate::{Call, Caller, CallerKind, Iam, Quota, Session};

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-sessions", migrations: &[Migration::Tables(&[Expiry::TABLE])] };

/// Expired sessions are kept this long, so that a client that still uses one is told that it has
/// expired, rather than that it is invalid.
const EXPIRED_KEPT: Duration = Duration::from_hours(1);
const PAGE: usize = 200;
/// The most sessions that the deletion of a user ends. They are deleted under the account's lock.
const ENDED_WITH_USER_MAX: usize = 10_000;

/// An index record for one session. Its id sorts by account and expiry time, so that unexpired
/// sessions can be counted with a range query.
#[derive(Serialize, Deserialize)]
pub(crate) struct Expiry {
    account: AccountId,
    owner: String,
    expires: UnixMillis,
    access_key_id: String,
}

impl Expiry {
    fn of(key: &AccessKey) -> Self {
        let expires = key.session.as_ref().map_or(UnixMillis::EPOCH, |session| session.expires);
        let account = key.account.clone();
        let owner = key.principal_id().into();
        Self { account, owner, expires, access_key_id: key.id.clone() }
    }
}

impl Record for Expiry {
    const TABLE: &'static str = "iam_session_expiries";

    fn id(&self) -> String {
        format!("{}/{:020}/{}", self.account, self.expires, self.access_key_id)
    }

    fn scope(&self) -> String {
        self.owner.clone()
    }
}

fn check_quota(valid: usize, quota: usize, holder: &str) -> Result<()> {
    if valid < quota {
        return Ok(());
    }
    let message = format!(
        "{holder} has at most {quota} unexpired sessions. Reuse credentials until they expire, or ask for shorter ones."
    );
    Err(Error::new(Code::LimitExceededException, message))
}

impl AccessKey {
    /// Returns the writes that delete this long-term key or session, with the records that depend
    /// on it.
    pub(crate) fn deletion(&self) -> Writes {
        let mut writes = Writes::default();
        match self.session {
            Some(_) => writes.delete::<Expiry>(&Expiry::of(self).id()),
            None => writes.delete::<LastUse>(&self.id),
        }
        writes.delete::<Self>(&self.id);
        writes
    }

    /// Applies [`Self::deletion`]. For a long-term key, it also remembers the owner, so that later
    /// attempts to use the key appear in the account's events.
    pub(crate) async fn delete(
        &self,
        transaction: &mut Transaction,
    ) -> casemate_database::Result<()> {
        if self.session.is_none() {
            remember_deleted_key(transaction, self).await?;
        }
        transaction.apply(self.deletion()).await
    }
}

/// Deletes the sessions that an account's root user has from `GetSessionToken` and
/// `GetFederationToken`.
pub(crate) async fn delete_root_sessions(
    transaction: &mut Transaction,
    account: &AccountId,
) -> Result<()> {
    let expiries = transaction.list::<Expiry>(account).await?;
    let ids = Vec::from_iter(expiries.into_iter().map(|expiry| expiry.access_key_id));
    transaction.delete_many::<AccessKey>(&ids).await?;
    Ok(transaction.delete_scope::<Expiry>(account).await?)
}

/// Deletes these index records and their sessions.
async fn delete_indexed(
    transaction: &mut Transaction,
    sessions: &[Expiry],
) -> casemate_database::Result<()> {
    let keys = Vec::from_iter(sessions.iter().map(|it| it.access_key_id.clone()));
    transaction.delete_many::<AccessKey>(&keys).await?;
    transaction.delete_many::<Expiry>(&Vec::from_iter(sessions.iter().map(Expiry::id))).await
}

/// Returns the start of the role chain for the new session `key`, which `caller` is obtaining.
fn source(caller: &Caller, key: &AccessKey) -> Source {
    if let Some(source) = caller.session.as_ref().and_then(|session| session.source.clone()) {
        return Source { steps: source.steps.saturating_add(1), ..source };
    }

    if caller.kind == CallerKind::WebIdentity {
        let access_key_id = key.id.clone();
        let owner = key.owner.clone();
        return Source { access_key_id, owner, steps: 0, holder: caller.user_id.clone() };
    }

    Source {
        access_key_id: caller.access_key_id.clone(),
        owner: caller.principal_id().into(),
        steps: 0,
        holder: caller.access_key_id.clone(),
    }
}

/// Returns the range of `Expiry` records for the holder's sessions that are valid at `now`. The
/// range starts at the whole second, so that concurrent calls ask for the same range and can share
/// one count.
fn valid_sessions((account, owner): &Holder, now: UnixMillis) -> Range {
    let second = UnixMillis(now.0 - now.0.rem_euclid(1_000));
    let after = format!("{account}/{second:020}");
    let before = format!("{account}/~");
    Range::between::<Expiry>(owner.as_deref(), after, before)
}

impl Iam {
    async fn count_sessions(
        &self,
        transaction: &mut Transaction,
        holder: &Holder,
        now: UnixMillis,
    ) -> Result<usize> {
        if let Some(count) = self.session_counts.recent(holder, Instant::now()) {
            return Ok(count);
        }
        let count = transaction.count_in(valid_sessions(holder, now)).await?;
        self.session_counts.note_count(holder, count, Instant::now());
        Ok(count)
    }

    /// Checks that a new session fits the quotas of its account and its principal, and counts it.
    /// The transaction must have locked the account.
    async fn admit_session(
        &self,
        transaction: &mut Transaction,
        caller: &Caller,
        key: &AccessKey,
        now: UnixMillis,
    ) -> Result<()> {
        let quota = |quota, default| caller.quota_of(&key.account, quota, default);
        let account = (key.account.clone(), None);
        let principal = (key.account.clone(), Some(key.principal_id().into()));

        let account_quota = quota(Quota::Sessions, SESSIONS_PER_ACCOUNT);
        let own_quota = quota(Quota::SessionsPerPrincipal, SESSIONS_PER_PRINCIPAL);

        // While an account has few sessions, their exact number is not needed.
        let few = account_quota.min(own_quota).min(REUSED_FROM);
        if !self.session_counts.is_large(&account)
            && transaction.has_fewer(valid_sessions(&account, now), few).await?
        {
            return Ok(());
        }

        let valid = self.count_sessions(transaction, &account, now).await?;
        check_quota(valid, account_quota, "An account")?;

        // A principal cannot have more sessions than its account, so the second count is rarely
        // needed.
        if valid >= own_quota {
            let own = self.count_sessions(transaction, &principal, now).await?;
            check_quota(own, own_quota, "A role or user")?;
        }

        self.session_counts.note_new_session(&account);
        self.session_counts.note_new_session(&principal);
        Ok(())
    }

    /// Begins the call's transaction and stores the session in it. `role` is the cached role
    /// against which the call was authorized. The call fails if the stored role differs, or is
    /// withheld.
    pub(crate) async fn put_session(
        &self,
        call: &Call<'_>,
        mut key: AccessKey,
        mut session: Session,
        role: Option<&Entity>,
    ) -> Result<Transaction> {
        let caller = call.caller;
        let now = UnixMillis::now();
        let mut reads = Reads::default().records::<Entity>(role.map(Entity::id));
        reads = reads.records::<Withheld>(role.map(refusal_id));
        let account = (key.account.clone(), None);
        if !self.session_counts.is_large(&account) {
            reads = reads.quota(valid_sessions(&account, now));
        } else if self.session_counts.recent(&account, Instant::now()).is_none() {
            reads = reads.count(valid_sessions(&account, now));
        }

        let mut transaction = call.join(&self.database, &key.account, reads).await?;
        confirm_entities(&mut transaction, role.as_slice()).await?;
        if let Some(role) = role
            && is_withheld(&mut transaction, role).await?
        {
            return Err(Error::access_denied(
                "The role was deleted, and the provider is recovering that change.",
            ));
        }
        self.admit_session(&mut transaction, caller, &key, now).await?;

        session.source = Some(source(caller, &key));
        session.suspensions =
            caller.session.as_ref().map(|it| it.suspensions.clone()).unwrap_or_default();
        let mut ids = vec![caller.account.to_string(), key.account.to_string()];
        ids.dedup();
        let accounts = transaction.get_many::<Account>(&ids).await?;
        session.suspensions.extend(accounts.into_iter().map(|it| (it.id, it.suspensions)));
        key.session = Some(session);

        transaction.put_new(&Expiry::of(&key))?;
        transaction.put_new(&key)?;
        Ok(transaction)
    }

    /// Deletes the sessions, in any account, whose role chain starts with an access key of `user`.
    /// Returns their number.
    ///
    /// The transaction must have locked the user's account, so that no session there can obtain
    /// another meanwhile. Other accounts are not locked: a session that one of their roles issues
    /// during this call remains.
    pub(crate) async fn delete_sessions_of(
        &self,
        transaction: &mut Transaction,
        user: &Entity,
    ) -> Result<usize> {
        let words = [user.unique_id.clone()];
        let is_users = |key: &&AccessKey| {
            let source = key.session.as_ref().and_then(|it| it.source.as_ref());
            source.is_some_and(|it| it.owner == user.unique_id)
        };

        let mut sessions = Vec::new();
        let mut after = String::new();
        loop {
            // Any tenant can put the user's id into a session's tags, so a match is only a hint.
            let ids = self.database.search::<AccessKey>(SESSIONS, &after, &words, PAGE).await?;
            let keys = self.database.get_many::<AccessKey>(&ids).await?;
            sessions.extend(keys.iter().filter(is_users).map(Expiry::of));
            if sessions.len() > ENDED_WITH_USER_MAX {
                let message = format!(
                    "The user has more than {ENDED_WITH_USER_MAX} sessions. Revoke the sessions \
                     of its roles, and delete the user with the AWS CLI."
                );
                return Err(Error::new(Code::DeleteConflict, message).with_status(409));
            }

            let Some(last) = ids.get(PAGE - 1) else { break };
            after.clone_from(last);
        }

        delete_indexed(transaction, &sessions).await?;
        Ok(sessions.len())
    }

    /// Deletes temporary credentials that expired more than an hour ago. For an account that has no
    /// such credentials, it reads only one record.
    pub async fn delete_expired_sessions(&self) -> casemate_database::Result<()> {
        let cutoff = UnixMillis::now().min(self.database.now().await?) - EXPIRED_KEPT;
        let mut after = String::new();
        while let Some(earliest) = self.database.scan::<Expiry>(&after, 1).await?.pop() {
            if earliest.expires >= cutoff {
                after = format!("{}/~", earliest.account);
                continue;
            }

            let mut page = self.database.scan::<Expiry>(&after, PAGE).await?;
            page.retain(|expiry| expiry.expires < cutoff);
            self.delete_expired(&page).await?;
            after = earliest.id();
        }
        Ok(())
    }

    async fn delete_expired(&self, expired: &[Expiry]) -> casemate_database::Result<()> {
        if expired.is_empty() {
            return Ok(());
        }

        // No decision depends on an expired session, so no account is locked.
        let mut transaction = self.database.begin_named(SESSIONS).await?;
        delete_indexed(&mut transaction, expired).await?;
        transaction.commit().await
    }
}
