//! Finds the owner of the access key in a rejected request, so that the owner's account receives
//! the event. The owners of recently deleted keys are stored for this purpose.

use casemate_aws_wire::sigv4::{Signature, SigningKey};
use casemate_aws_wire::{AccountId, Code, Error, UnixMillis};
use casemate_database::{Migration, Record, Result, Schema, Transaction};
use serde::{Deserialize, Serialize};

use super::record::Identity;
use crate::limits::DELETED_KEYS_REMEMBERED;
use crate::records::{AccessKey, Kind};
use crate::{Caller, Iam};

pub(crate) const SCHEMA: Schema =
    Schema { component: "deleted-keys", migrations: &[Migration::Tables(&[KeyOwner::TABLE])] };

/// A signature, with the request and the body that it must cover.
pub(super) type Signed<'a> = (&'a Signature<'a>, &'a http::request::Parts, &'a [u8]);

async fn has_signed(iam: &Iam, key: &AccessKey, (signature, request, body): Signed<'_>) -> bool {
    let context = AccessKey::secret_context(&key.id, &key.account, &key.owner);
    iam.secrets.decrypt(&context, &key.secret).await.is_ok_and(|secret| {
        signature.verify(&SigningKey::derive(&secret, signature.scope()), request, body).is_ok()
    })
}

/// The owner of an access key. It is stored as a record when the key is deleted. For an unknown
/// key, all members are empty.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyOwner {
    access_key_id: String,
    pub(super) account: AccountId,
    /// The unique id of a user or role, or the account id.
    pub(crate) principal_id: String,
    /// When the key was deleted.
    deleted: Option<UnixMillis>,
    /// The name of a session's key.
    #[serde(skip)]
    session_name: Option<String>,
    /// The owner's ARN, unless the owner has been deleted. It is looked up for each event.
    #[serde(skip)]
    arn: String,
    #[serde(skip)]
    user_name: Option<String>,
}

impl Record for KeyOwner {
    const TABLE: &'static str = "deleted_access_keys";

    fn id(&self) -> String {
        self.access_key_id.clone()
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

impl KeyOwner {
    fn of(key: &AccessKey) -> Self {
        let account = key.account.clone();
        let principal_id = key.principal_id().into();
        let session_name = key.session.as_ref().map(|it| it.name.clone());
        let access_key_id = key.id.clone();
        Self { access_key_id, account, principal_id, session_name, ..Self::default() }
    }

    /// Adds the names that the owner has now.
    async fn named(mut self, iam: &Iam) -> Self {
        if self.principal_id == self.account {
            self.arn = Caller::root(&self.account).arn;
        } else if let Ok(directory) = iam.directory(&self.account).await
            && let Some(owner) = directory.by_unique_id(&self.principal_id)
        {
            (self.arn, self.user_name) = match (owner.kind, &self.session_name) {
                (Kind::Role, Some(session)) => (owner.session_names(session).0, None),
                _ => (owner.arn(), Some(owner.name.clone())),
            };
        }
        self
    }

    /// Finds the owner of the access key in a rejected request. Returns the empty owner if the key
    /// is unknown, or if the request failed for a reason other than its credentials.
    ///
    /// An access key id is not secret, so a `signed` request is attributed to the owner only if its
    /// signature is valid. The id alone is enough in two cases where no signature can be checked: a
    /// deleted key, whose secret is gone, and a console sign-in.
    pub(super) async fn of_rejected(
        iam: &Iam,
        access_key_id: &str,
        signed: Option<Signed<'_>>,
        error: &Error,
    ) -> Self {
        let unrelated =
            [Code::InvalidSignatureException, Code::ThrottlingException].contains(&error.code);
        if access_key_id.is_empty() || unrelated || error.status >= 500 {
            return Self::default();
        }

        let found = match (iam.database.get::<AccessKey>(access_key_id).await, signed) {
            (Ok(None), _) => iam.database.get(access_key_id).await,
            (Ok(Some(key)), Some(signed)) => {
                Ok(has_signed(iam, &key, signed).await.then(|| Self::of(&key)))
            }
            (live, _) => live.map(|key| key.as_ref().map(Self::of)),
        };

        let warn = |error: &_| tracing::warn!(%error, "cannot find the account of a rejected key");
        match found.inspect_err(warn).unwrap_or_default() {
            Some(owner) => Box::pin(Self::named(owner, iam)).await,
            None => Self::default(),
        }
    }

    pub(super) fn identity<'a>(&'a self, access_key_id: &'a str) -> Identity<'a> {
        let kind = match &*self.principal_id {
            "" => None,
            id if id == self.account => Some("Root"),
            id if id.starts_with("AROA") => Some("AssumedRole"),
            _ => Some("IAMUser"),
        };
        Identity {
            kind,
            principal_id: &self.principal_id,
            arn: &self.arn,
            account_id: &self.account,
            access_key_id,
            user_name: self.user_name.as_deref(),
            ..Identity::default()
        }
    }
}

/// Stores the owner of a key that is being deleted, and forgets the account's oldest deleted keys
/// if there are too many. Call this in the transaction that deletes `key`, which must have locked
/// the key's account.
pub(crate) async fn remember_deleted_key(
    transaction: &mut Transaction,
    key: &AccessKey,
) -> Result<()> {
    // Remove old entries in batches of this size, so that the list is read only once in that many
    // deletions.
    const MARGIN: usize = 100;
    if transaction.count::<KeyOwner>(&key.account).await? >= DELETED_KEYS_REMEMBERED + MARGIN {
        let mut known = transaction.list::<KeyOwner>(&key.account).await?;
        known.sort_by_key(|owner| owner.deleted);
        let oldest = Vec::from_iter(known.iter().take(MARGIN).map(KeyOwner::id));
        transaction.delete_many::<KeyOwner>(&oldest).await?;
    }
    transaction.put(&KeyOwner { deleted: Some(UnixMillis::now()), ..KeyOwner::of(key) }).await
}
