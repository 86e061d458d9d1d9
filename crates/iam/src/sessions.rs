//! Stores temporary credentials within their quotas, and deletes them after they expire.

use casemate_aws_wire::{Code, Error, Result, now_millis};
use casemate_database::{Migration, Record, Schema, Transaction};
use serde::{Deserialize, Serialize};

use crate::caller::Source;
use crate::events::remember_deleted_key;
use crate::limits::{SESSIONS_PER_ACCOUNT, SESSIONS_PER_PRINCIPAL};
use crate::records::{AccessKey, Account, Entity, SESSIONS};
use crate::uses::LastUse;
use crate::writing::confirm_entities;
use crate::{Call, Caller, CallerKind, Iam, Session};

pub(crate) const SCHEMA: Schema =
    Schema { component: "iam-sessions", migrations: &[Migration::Tables(&[Expiry::TABLE])] };

/// Expired sessions are kept this long, so that their users get the expired-token error.
const EXPIRED_KEPT_MILLIS: i64 = 3600 * 1000;
const PAGE: usize = 200;

/// Lets the valid sessions of an account or principal be counted. Those that release 0.3.0 issued
/// have none, and do not count.
#[derive(Serialize, Deserialize)]
struct Expiry {
    account: String,
    owner: String,
    expires: i64,
    access_key_id: String,
}

impl Expiry {
    fn of(key: &AccessKey) -> Self {
        let expires = key.session.as_ref().map_or(0, |session| session.expires);
        let (account, owner) = (key.account.clone(), key.principal_id().into());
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

pub(crate) async fn delete(
    transaction: &mut Transaction,
    key: &AccessKey,
) -> casemate_database::Result<()> {
    transaction.delete::<Expiry>(&Expiry::of(key).id()).await?;
    transaction.delete::<AccessKey>(&key.id).await
}

impl AccessKey {
    /// Deletes a long-term key or a session, with the records that depend on it.
    pub(crate) async fn delete(
        &self,
        transaction: &mut Transaction,
    ) -> casemate_database::Result<()> {
        if self.session.is_some() {
            return delete(transaction, self).await;
        }
        remember_deleted_key(transaction, self).await?;
        transaction.delete::<LastUse>(&self.id).await?;
        transaction.delete::<Self>(&self.id).await
    }
}

/// Deletes the sessions that an account's root user has from `GetSessionToken` and
/// `GetFederationToken`.
pub(crate) async fn delete_root_sessions(
    transaction: &mut Transaction,
    account: &str,
) -> Result<()> {
    for expiry in transaction.list::<Expiry>(account).await? {
        transaction.delete::<AccessKey>(&expiry.access_key_id).await?;
    }
    Ok(transaction.delete_scope::<Expiry>(account).await?)
}

/// The start of the role chain that `caller` continues, or begins, with the session `key`.
fn source(caller: &Caller, key: &AccessKey) -> Source {
    if let Some(source) = caller.session.as_ref().and_then(|session| session.source.clone()) {
        return Source { steps: source.steps.saturating_add(1), ..source };
    }
    if caller.kind == CallerKind::WebIdentity {
        let (access_key_id, owner) = (key.id.clone(), key.owner.clone());
        return Source { access_key_id, owner, steps: 0, holder: caller.user_id.clone() };
    }
    Source {
        access_key_id: caller.access_key_id.clone(),
        owner: caller.principal_id().into(),
        steps: 0,
        holder: caller.access_key_id.clone(),
    }
}

impl Iam {
    /// Begins the call's transaction and puts the session in it. `role` is as it was authorized.
    pub(crate) async fn put_session(
        &self,
        call: &Call<'_>,
        mut key: AccessKey,
        mut session: Session,
        role: Option<&Entity>,
    ) -> Result<Transaction> {
        let (after, before) =
            (format!("{}/{:020}", key.account, now_millis()), format!("{}/~", key.account));
        let mut transaction = call.begin(&self.database, &key.account).await?;
        confirm_entities(&mut transaction, role.as_slice()).await?;
        let valid = transaction.count_between::<Expiry>(None, &after, &before).await?;
        check_quota(valid, SESSIONS_PER_ACCOUNT, "An account")?;
        if valid >= SESSIONS_PER_PRINCIPAL {
            let own = transaction
                .count_between::<Expiry>(Some(key.principal_id()), &after, &before)
                .await?;
            check_quota(own, SESSIONS_PER_PRINCIPAL, "A role or user")?;
        }
        let caller = call.caller;
        session.source = Some(source(caller, &key));
        session.suspensions =
            caller.session.as_ref().map(|it| it.suspensions.clone()).unwrap_or_default();
        let mut ids = vec![caller.account.clone(), key.account.clone()];
        ids.dedup();
        let accounts = transaction.get_many::<Account>(&ids).await?;
        session.suspensions.extend(accounts.into_iter().map(|it| (it.id, it.suspensions)));
        key.session = Some(session);
        transaction.put(&Expiry::of(&key)).await?;
        transaction.put(&key).await?;
        Ok(transaction)
    }

    /// Deletes temporary credentials that expired more than an hour ago.
    pub async fn delete_expired_sessions(&self) -> casemate_database::Result<()> {
        let cutoff = now_millis().min(self.database.now().await?) - EXPIRED_KEPT_MILLIS;
        self.sweep(Some(SESSIONS), |key: &AccessKey| {
            key.session.iter().any(|it| it.expires < cutoff)
        })
        .await?;
        self.sweep(None, |expiry: &Expiry| expiry.expires < cutoff).await
    }

    async fn sweep<R: Record>(
        &self,
        scope: Option<&str>,
        expired: impl Fn(&R) -> bool,
    ) -> casemate_database::Result<()> {
        let mut after = String::new();
        loop {
            let mut page: Vec<R> = match scope {
                Some(scope) => self.database.page(scope, &after, PAGE).await?,
                None => self.database.scan(&after, PAGE).await?,
            };
            let Some(last) = page.last() else { return Ok(()) };
            after = last.id();
            page.retain(&expired);
            if !page.is_empty() {
                // No decision depends on an expired session, so no account is locked.
                let mut transaction = self.database.begin_for(SESSIONS).await?;
                for record in &page {
                    transaction.delete::<R>(&record.id()).await?;
                }
                transaction.commit().await?;
            }
        }
    }
}
