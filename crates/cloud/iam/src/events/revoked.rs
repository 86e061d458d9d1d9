//! Whose access key a rejected request used. Deleted keys are remembered for a while.

use casemate_aws_wire::sigv4::{Signature, SigningKey};
use casemate_aws_wire::{AccountId, Code, Error, UnixMillis};
use casemate_database::{Migration, Record, Result, Schema, Transaction};
use serde::{Deserialize, Serialize};

use super::record::Identity;
use crate::Iam;
use crate::limits::DELETED_KEYS_REMEMBERED;
use crate::records::AccessKey;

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

/// All members are empty for a key that is not known.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyOwner {
    access_key_id: String,
    pub(super) account: AccountId,
    /// The unique id of a user or role, or the account id.
    pub(crate) principal_id: String,
    /// When the key was deleted.
    deleted: Option<UnixMillis>,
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
        let (account, principal_id) = (key.account.clone(), key.principal_id().into());
        Self { access_key_id: key.id.clone(), account, principal_id, deleted: None }
    }

    /// The owner, unless the request failed for a reason other than its credentials. A key's id is no
    /// secret, so a `signed` request counts only if that key signed it. A deleted key's secret is
    /// gone, and a sign-in has no signature: for those, the id suffices.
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
        found.inspect_err(warn).unwrap_or_default().unwrap_or_default()
    }

    pub(super) fn identity<'a>(&'a self, access_key_id: &'a str) -> Identity<'a> {
        let kind = match &*self.principal_id {
            "" => None,
            id if id == self.account => Some("Root"),
            id if id.starts_with("AROA") => Some("AssumedRole"),
            _ => Some("IAMUser"),
        };
        let Self { principal_id, account, .. } = self;
        Identity { kind, principal_id, account_id: account, access_key_id, ..Identity::default() }
    }
}

/// Call it in the transaction that deletes `key`, which must lock the key's account.
pub(crate) async fn remember_deleted_key(
    transaction: &mut Transaction,
    key: &AccessKey,
) -> Result<()> {
    // The margin lets a hundred deletions share one reading of the list.
    const MARGIN: usize = 100;
    if transaction.count::<KeyOwner>(&key.account).await? >= DELETED_KEYS_REMEMBERED + MARGIN {
        let mut known = transaction.list::<KeyOwner>(&key.account).await?;
        known.sort_by_key(|owner| owner.deleted);
        let oldest = Vec::from_iter(known.iter().take(MARGIN).map(KeyOwner::id));
        transaction.delete_many::<KeyOwner>(&oldest).await?;
    }
    transaction.put(&KeyOwner { deleted: Some(UnixMillis::now()), ..KeyOwner::of(key) }).await
}
