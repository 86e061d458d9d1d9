//! Resolves a request's `KeyId` to a key, and checks that the caller may use the key.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Arn, Code, Error, Result, SmallString};
use casemate_database::Record;
use casemate_iam::policy::Denial;

use super::authorization::Oversized;
use super::{Permission, Request};
use crate::errors::{ensure, incorrect_key, key_not_found, not_found};
use crate::grant_scan::unless_too_large;
use crate::model::algorithms::{Algorithm, Spec, Usage};
use crate::model::grant::{Grant, GrantToken, GrantTokens};
use crate::model::key::{KeyState, is_key_id};
use crate::model::{arn, path};
use crate::state::LoadedKey;

/// Which keys an operation can name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Keys of the caller's account, by id or ARN.
    Own,
    /// Keys of any account, by id or ARN.
    CrossAccount,
    /// Keys of any account, by id, ARN or alias.
    Any,
}

/// A cryptographic operation, as far as authorization and validation need to know it.
#[derive(Clone, Copy)]
pub(crate) struct KeyUse<'a> {
    pub(crate) usage: Usage,
    pub(crate) algorithm: Algorithm,
    pub(crate) tokens: &'a GrantTokens,
    pub(crate) permission: Permission<'a>,
    /// The id of the key that the request's ciphertext names, which must be the key that is used.
    pub(crate) key_id: Option<&'a str>,
}

impl<'a> KeyUse<'a> {
    pub(crate) fn new(usage: Usage, algorithm: Algorithm, tokens: &'a GrantTokens) -> Self {
        Self { usage, algorithm, tokens, permission: Permission::default(), key_id: None }
    }
}

/// A key that was found, but for which the caller is not authorized yet.
pub(crate) struct Found<'a> {
    pub(crate) key: Arc<LoadedKey>,
    /// The name that the request uses for the key. For another account's key, a denial shows this
    /// name instead of the ARN.
    name: &'a str,
    alias: Option<&'a str>,
    /// False for an AWS managed key that has yet to be created.
    stored: bool,
}

impl Found<'_> {
    /// Wraps a key that the request names only through a ciphertext or a grant token.
    pub(crate) fn unnamed(key: Arc<LoadedKey>) -> Self {
        Self { key, name: "*", alias: None, stored: true }
    }
}

impl Request<'_> {
    pub(crate) async fn find<'a>(&self, name: &'a str) -> Result<Found<'a>> {
        self.find_for(self.action, name).await
    }

    /// Finds the key `name`, which will then be authorized for `action`. This writes nothing.
    pub(crate) async fn find_for<'a>(&self, action: &str, name: &'a str) -> Result<Found<'a>> {
        let region = self.call.region;
        let (account, resource) = match Arn::parse(name) {
            Some(arn @ Arn { partition: "aws", service: "kms", .. }) => {
                ensure(arn.region == region, || not_found(format!("Invalid arn {}", arn.region)))?;
                (arn.account, arn.resource.strip_prefix("key/").unwrap_or(arn.resource))
            }
            _ if name.starts_with("arn:") => {
                return Err(Error::new(Code::InvalidArnException, format!("Invalid arn {name}")));
            }
            _ => (self.account().as_str(), name),
        };

        let own = account == self.account();
        ensure(own || self.reach != Reach::Own, || {
            self.denied(name, "because the operation cannot be called across accounts")
        })?;
        // Another account is not told whether the resource exists.
        let hide =
            |error| if own { error } else { self.call.deny(action, name, Denial::NOT_SHARED) };

        let mut alias = None;
        if resource.starts_with("alias/") {
            ensure(self.reach == Reach::Any, || {
                Error::new(
                    Code::InvalidArnException,
                    "Key Aliases are not supported for this operation.",
                )
            })?;
            let parts = ["arn:aws:kms:", region, ":", account, ":", resource];
            let arn = SmallString::<128>::from_iter(parts);
            alias = self.kms.alias(&arn).await?;
            if alias.is_none()
                && own
                && let Some(key) = self.future_managed_key(resource)?
            {
                return Ok(Found { key: key.into(), name, alias: Some(resource), stored: false });
            }
            ensure(alias.is_some(), || hide(not_found(format!("Alias {arn} is not found."))))?;
        }

        let id = alias.as_ref().map_or(resource, |alias| &alias.key_id);
        ensure(is_key_id(id), || not_found(format!("Invalid keyId '{id}'")))?;
        let key = self.kms.key_in(region, id).await?.filter(|key| key.account == account);
        let key = key.ok_or_else(|| {
            hide(key_not_found(&arn(region, &AccountId::new(account), &path("key", id))))
        })?;
        Ok(Found { key, name, alias: alias.map(|_| resource), stored: true })
    }

    /// The error for a ciphertext that names a key that this region does not have. The ciphertext
    /// may be valid elsewhere, so the error is a denial of access, as at AWS.
    pub(crate) fn unknown_ciphertext_key(&self, action: &str) -> Error {
        let message = format!(
            "User: {} is not authorized to perform: {action} on the resource associated with this \
             ciphertext because the resource does not exist in this Region. The key may be in \
             another Region, or deleted.",
            self.call.caller.arn
        );
        Error { message, ..self.call.deny(action, "*", Denial::NOT_SHARED) }
    }

    /// Finds a key and authorizes the operation on it.
    pub(crate) async fn key(&self, name: &str) -> Result<Arc<LoadedKey>> {
        self.key_with(name, Permission::default()).await
    }

    pub(crate) async fn key_with(
        &self,
        name: &str,
        permission: Permission<'_>,
    ) -> Result<Arc<LoadedKey>> {
        self.admit(self.find(name).await?, permission, &GrantTokens(Vec::new())).await
    }

    /// Authorizes the operation on a key that was found, and creates an AWS managed key at its
    /// first use.
    ///
    /// With a grant token, a grant takes effect even before this front end's cache has it.
    pub(crate) async fn admit(
        &self,
        mut found: Found<'_>,
        permission: Permission<'_>,
        tokens: &GrantTokens,
    ) -> Result<Arc<LoadedKey>> {
        if !found.stored {
            let action = permission.action.unwrap_or(self.action);
            let planned = Permission { alias: found.alias, ..permission };
            self.authorize_future_key(&found.key, planned, found.name)?;
            // Nothing was encrypted under a key that does not exist.
            ensure(!matches!(action, "kms:Decrypt" | "kms:ReEncryptFrom"), incorrect_key)?;
            Box::pin(self.create_managed_key(&found.key)).await?;
            found = Box::pin(self.find_for(action, found.name)).await?;
            ensure(found.stored, || Error::unavailable("The key is being created. Try again."))?;
        }

        let Found { mut key, name, alias, .. } = found;
        let shown_as = (key.account != self.account()).then_some(name);
        let permission = Permission { alias, shown_as, ..permission };
        let mut decision = self.decide(&key, permission, Oversized::Scan).await?;
        if decision.is_err()
            && !tokens.0.is_empty()
            && let Some(reloaded) = Box::pin(self.reload_for(&key, tokens)).await?
        {
            key = Arc::new(reloaded);
            decision = self.decide(&key, permission, Oversized::Scan).await?;
        }

        self.enforce(&key, permission, decision)?;
        Ok(key)
    }

    /// If a token names a stored grant of `key`, refreshes the key's cached grants and returns the
    /// key as the database has it now.
    async fn reload_for(&self, key: &LoadedKey, tokens: &GrantTokens) -> Result<Option<LoadedKey>> {
        let named =
            tokens.0.iter().flat_map(GrantToken::ids).filter(|(key_id, _)| *key_id == key.id);
        let ids = BTreeSet::from_iter(named.map(|(_, id)| id.to_owned()));
        let stored = self.kms.database.get_many::<Grant>(&Vec::from_iter(ids)).await?;
        if stored.iter().all(|grant| grant.key_arn != key.arn) {
            return Ok(None);
        }

        let id = key.id();
        let (reloaded, index) = tokio::join!(self.kms.load_key(&id), self.kms.grants.latest(&id));
        unless_too_large(index)?;
        key.note_grant();
        reloaded
    }

    pub(crate) async fn usable_key(
        &self,
        name: &str,
        key_use: KeyUse<'_>,
    ) -> Result<Arc<LoadedKey>> {
        self.admit_use(self.find(name).await?, key_use).await
    }

    /// Checks permission, key state, usage and algorithm, in AWS's order.
    pub(crate) async fn admit_use(
        &self,
        found: Found<'_>,
        key_use: KeyUse<'_>,
    ) -> Result<Arc<LoadedKey>> {
        let KeyUse { usage, algorithm, tokens, permission, key_id } = key_use;
        let condition = Some((usage.condition_key(), algorithm.name()));
        let key =
            self.admit(found, Permission { algorithm: condition, ..permission }, tokens).await?;
        ensure(key_id.is_none_or(|id| id == key.id), incorrect_key)?;

        let state = self.kms.key_state(&key).await?;
        ensure(state == KeyState::Enabled, || {
            self.record_refusal(&key);
            key.state_error(state)
        })?;

        let invalid = |message| Error::new(Code::InvalidKeyUsageException, message);
        let (arn, spec, operation) = (&key.arn, key.spec, self.call.operation);
        ensure(key.usage == usage, || {
            invalid(format!("{arn} key usage is {} which is not valid for {operation}.", key.usage))
        })?;
        ensure(spec.algorithms(usage).contains(&algorithm), || {
            invalid(format!("Algorithm {algorithm} is incompatible with key spec {spec}."))
        })?;
        ensure(
            spec == Spec::Symmetric || permission.context.is_none_or(|it| it.is_empty()),
            || {
                Error::validation(
                    "EncryptionContext is supported only with symmetric encryption keys.",
                )
            },
        )?;

        if spec.pair().is_some() {
            self.kms.asymmetric_rate.admit(self.call.caller)?;
        }
        Ok(key)
    }
}
