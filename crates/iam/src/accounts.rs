//! The operator's side of IAM: accounts, root credentials and integrated services.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_aws_wire::{Error, Result, ids, now_millis, validate};
use casemate_crypto::Secret;

use crate::authentication::Iam;
use crate::records::{AccessKey, Account, SESSIONS};

/// Expired sessions are kept this long, so that their users get the expired-token error.
const EXPIRED_KEPT_MILLIS: i64 = 3600 * 1000;

/// An access key with its secret.
pub struct Credentials {
    /// The access key id.
    pub access_key_id: String,
    /// The secret access key.
    pub secret: Secret,
}

impl Credentials {
    /// New long-term credentials.
    #[must_use]
    pub fn generate() -> Self {
        Self::with_prefix("AKIA")
    }

    pub(crate) fn with_prefix(prefix: &str) -> Self {
        Self {
            access_key_id: ids::base32(prefix, 16).to_ascii_uppercase(),
            secret: Secret::from_vec(BASE64_STANDARD.encode(Secret::random(30).expose()).into()),
        }
    }

    /// The secret as text, for the one time that it is shown.
    #[must_use]
    pub fn expose_secret(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.secret.expose())
    }
}

impl Iam {
    /// The record for new credentials, not yet stored.
    pub(crate) async fn access_key(
        &self,
        account: &str,
        owner: &str,
        credentials: &Credentials,
    ) -> Result<AccessKey> {
        let context = AccessKey::secret_context(&credentials.access_key_id, account, owner);
        Ok(AccessKey {
            id: credentials.access_key_id.clone(),
            account: account.into(),
            owner: owner.into(),
            secret: self.secrets.encrypt(&context, &credentials.secret).await?,
            active: true,
            deactivations: 0,
            created: now_millis(),
            session: None,
            via_service: None,
        })
    }

    /// All accounts.
    pub async fn accounts(&self) -> Result<Vec<Account>> {
        Ok(self.database.all().await?)
    }

    /// Creates an account without credentials.
    pub async fn create_account(&self, id: &str, name: &str) -> Result<()> {
        if !validate::is_account(id) {
            return Err(Error::validation("An account id has 12 digits."));
        }
        let mut transaction = self.database.begin().await?;
        if transaction.get::<Account>(id).await?.is_some() {
            return Err(Error::new("EntityAlreadyExists", format!("Account {id} already exists.")));
        }
        transaction
            .put(&Account { id: id.into(), name: name.into(), created: now_millis() })
            .await?;
        Ok(transaction.commit().await?)
    }

    /// Makes `credentials` the root user's only credentials, revoking its sessions too.
    pub async fn set_root_credentials(
        &self,
        account: &str,
        credentials: &Credentials,
    ) -> Result<()> {
        let key = self.access_key(account, account, credentials).await?;
        let mut transaction = self.database.begin().await?;
        if transaction.get::<Account>(account).await?.is_none() {
            return Err(Error::new("NoSuchEntity", format!("Account {account} does not exist.")));
        }
        for scope in [account, SESSIONS] {
            for old in transaction.list::<AccessKey>(scope).await? {
                if old.owner == account {
                    transaction.delete::<AccessKey>(&old.id).await?;
                }
            }
        }
        if transaction.get::<AccessKey>(&key.id).await?.is_some() {
            return Err(Error::new("EntityAlreadyExists", "The access key id is in use."));
        }
        transaction.put(&key).await?;
        Ok(transaction.commit().await?)
    }

    /// Marks calls signed with this key as made through `service`, such as `s3`, or unmarks them.
    /// Returns the key's account.
    pub async fn register_service(
        &self,
        access_key_id: &str,
        service: Option<&str>,
    ) -> Result<String> {
        if !service.is_none_or(validate::is_region) {
            return Err(Error::validation("A service name has lower-case letters, digits and -."));
        }
        let register = |key: &mut AccessKey| key.via_service = service.map(str::to_owned);
        let key = self.database.update(access_key_id, register).await?;
        key.map(|key| key.account)
            .ok_or_else(|| Error::new("NoSuchEntity", "The access key does not exist."))
    }

    /// Deletes temporary credentials that expired more than an hour ago.
    pub async fn delete_expired_sessions(&self) -> casemate_database::Result<()> {
        let (cutoff, mut after) = (now_millis() - EXPIRED_KEPT_MILLIS, String::new());
        loop {
            let page = self.database.page::<AccessKey>(SESSIONS, &after, 200).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after.clone_from(&last.id);
            let mut transaction = self.database.begin().await?;
            for key in page {
                if key.session.is_some_and(|session| session.expires < cutoff) {
                    transaction.delete::<AccessKey>(&key.id).await?;
                }
            }
            transaction.commit().await?;
        }
    }
}
