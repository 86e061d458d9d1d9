//! A key as OpenSSL holds it, and the search for its private half in the HSM.

use std::sync::{Arc, OnceLock};

use casemate_sdk::{AttributeType, Attributes, Buffer, Client, Found, Object, ObjectClass, Search};

use crate::account::Account;
use crate::error::{Error, Result};
use crate::public_key::PublicKey;
use crate::reference::Uri;
use crate::settings::{Prompt, Settings};

pub(crate) struct Key {
    pub(crate) public: PublicKey,
    private: Private,
}

enum Private {
    None,
    /// The object is set once it has been found.
    InHsm(Arc<Account>, OnceLock<Stored>),
    /// Why the cluster of a reference in AWS's style is unknown.
    Unreachable(String),
}

struct Stored {
    object: Object,
    uri: String,
}

impl Stored {
    fn new(account: &Account, object: Object, attributes: &Attributes) -> Self {
        let value = |attribute| attributes.bytes(attribute).unwrap_or_default();
        let uri = Uri::write(&account.token, value(AttributeType::Label), value(AttributeType::Id));
        Self { object, uri }
    }
}

impl Key {
    pub(crate) const fn public_only(public: PublicKey) -> Self {
        Self { public, private: Private::None }
    }

    /// `attributes` has the label and the ID of the private key `object`.
    pub(crate) fn stored(
        account: Arc<Account>,
        object: Object,
        attributes: &Attributes,
    ) -> Result<Self> {
        let public = public_half(&account, &object)?;
        let stored = Stored::new(&account, object, attributes);
        Ok(Self { public, private: Private::InHsm(account, stored.into()) })
    }

    pub(crate) fn named_by(uri: &Uri, settings: &Settings, prompt: Prompt<'_>) -> Result<Self> {
        let account = settings.account(Some(uri), prompt)?;
        let found = account.with(|client| first_two(client, filter(uri)))?;

        // The user's own key takes precedence over those of others.
        let is_own = |found: &Found| found.owner == account.user();
        let key = match found.as_slice() {
            [] => {
                return Err(Error::NoKey { user: account.user().to_owned(), key: uri.to_string() });
            }
            [first, second, ..] if is_own(first) == is_own(second) => {
                return Err(Error::AmbiguousKey(uri.to_string()));
            }
            [first, ..] => first,
        };

        match uri.class {
            ObjectClass::PrivateKey => Self::stored(account, key.object.clone(), &key.attributes),
            _ => public_half(&account, &key.object).map(Self::public_only),
        }
    }

    /// The key of a reference in AWS's style. This cannot fail, because OpenSSL would then read the file as a real key
    /// and make invalid signatures with it. Instead, each use fails with the cause until the key is found.
    pub(crate) fn with_public_half(
        public: PublicKey,
        settings: &Settings,
        prompt: Prompt<'_>,
    ) -> Self {
        let private = match settings.account(None, prompt) {
            Ok(account) => Private::InHsm(account, OnceLock::new()),
            Err(error) => Private::Unreachable(error.to_string()),
        };
        let key = Self { public, private };
        if let Err(cause) = key.find() {
            crate::log::announce(&cause);
        }
        key
    }

    pub(crate) const fn has_private(&self) -> bool {
        !matches!(self.private, Private::None)
    }

    /// The URI for a reference file.
    pub(crate) fn uri(&self) -> Result<&str> {
        Ok(&self.find()?.1.uri)
    }

    /// Uses the private half. A failure is logged, because a server may report only that a handshake has failed.
    pub(crate) fn call(
        &self,
        operation: impl Fn(&Client, &Object) -> casemate_sdk::Result<Buffer>,
    ) -> Result<Buffer> {
        let (account, stored) =
            self.find().inspect_err(|cause| tracing::error!(%cause, "cannot use a key"))?;
        let outcome = account.with(|client| operation(client, &stored.object));
        outcome.inspect_err(|cause| tracing::error!(%cause, key = stored.uri, "cannot use a key"))
    }

    fn find(&self) -> Result<(&Account, &Stored)> {
        let (account, stored) = match &self.private {
            Private::None => return Err(Error::PublicOnly),
            Private::Unreachable(cause) => return Err(Error::Unreachable(cause.clone())),
            Private::InHsm(account, stored) => (account, stored),
        };
        if let Some(stored) = stored.get() {
            return Ok((account, stored));
        }

        let private_keys = Attributes::new().class(ObjectClass::PrivateKey);
        let filter = private_keys.with_bytes(AttributeType::PublicKeyInfo, self.public.to_spki()?);
        let found = account.with(|client| first_two(client, filter.clone()))?.into_iter().next();
        let found = found.ok_or_else(|| Error::NoKey {
            user: account.user().to_owned(),
            key: "the file's private half is not real, and its public half matches no key".into(),
        })?;
        Ok((account, stored.get_or_init(|| Stored::new(account, found.object, &found.attributes))))
    }
}

/// The attributes that `uri` gives its object.
pub(crate) fn filter(uri: &Uri) -> Attributes {
    let given = [(AttributeType::Label, &uri.key.label), (AttributeType::Id, &uri.key.id)];
    given.into_iter().fold(
        Attributes::new().class(uri.class),
        |all, (attribute, value)| match value {
            Some(value) => all.with_bytes(attribute, value.clone()),
            None => all,
        },
    )
}

fn first_two(client: &Client, filter: Attributes) -> casemate_sdk::Result<Vec<Found>> {
    let search = Search::new(filter).own_first();
    let mut search = search.with_attributes(&[AttributeType::Label, AttributeType::Id]);
    let mut found = Vec::new();
    while found.len() < 2 && !search.is_done() {
        found.extend(search.next_page(client, 2)?);
    }
    Ok(found)
}

fn public_half(account: &Account, object: &Object) -> Result<PublicKey> {
    let spki = account.with(|client| client.public_key_der(object))?;
    PublicKey::from_spki(&spki).ok_or_else(|| Error::unsupported("this type of key"))
}
