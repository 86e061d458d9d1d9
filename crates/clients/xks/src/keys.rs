//! Finds the key of an external key id, which is its label.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_sdk::limits::FIND_PAGE_MAX;
use casemate_sdk::{
    AttributeType, Attributes, Client, Error, Found, KeyType, ObjectClass, Refusal, Search,
    SecretKey,
};
use serde_json::{Value, json};

use crate::error::{invalid_key_usage, invalid_state};
use crate::limits::{KEY_CACHE_ENTRIES, KEY_CACHE_SECONDS};

const USAGES: [(AttributeType, &str); 2] =
    [(AttributeType::Encrypt, "ENCRYPT"), (AttributeType::Decrypt, "DECRYPT")];

/// An AES key of the key store's user.
pub(crate) struct Key(Found);

impl Key {
    /// Only the user's own keys count: any other user could share a key with the same label.
    pub(crate) fn find(client: &Client, label: &str) -> casemate_sdk::Result<Self> {
        use AttributeType::{Decrypt, Encrypt, Extractable, ValueLen};
        let user = client.user().ok_or(Refusal::LogInRequired)?;
        let filter = Attributes::new().class(ObjectClass::SecretKey).key_type(KeyType::Aes);
        let wanted = [ValueLen, Extractable, Encrypt, Decrypt];
        let (mut search, mut own) =
            (Search::new(filter.label(label)).with_attributes(&wanted), None);
        while !search.is_done() {
            for found in search.next_page(client, FIND_PAGE_MAX)? {
                if found.owner == user && own.replace(found).is_some() {
                    return Err(Error::AmbiguousLabel(label.to_owned()));
                }
            }
        }
        Ok(Self(own.ok_or(Refusal::ObjectNotFound)?))
    }

    fn bits(&self) -> u64 {
        self.0.attributes.number(AttributeType::ValueLen).unwrap_or(0).saturating_mul(8)
    }

    fn is_extractable(&self) -> bool {
        self.0.attributes.flag(AttributeType::Extractable) != Some(false)
    }

    /// The reply to `GetKeyMetadata`.
    pub(crate) fn metadata(&self) -> Value {
        let usages =
            USAGES.iter().filter(|(usage, _)| self.0.attributes.flag(*usage) == Some(true));
        json!({
            "keySpec": format!("AES_{}", self.bits()),
            "keyUsage": usages.map(|(_, name)| name).collect::<Vec<_>>(),
            "keyStatus": if self.is_extractable() { "DISABLED" } else { "ENABLED" },
        })
    }

    /// Checks what can never change back. The HSM checks the usage attributes at each use.
    pub(crate) fn into_usable(self) -> crate::Result<SecretKey> {
        if self.bits() != 256 {
            return Err(invalid_key_usage("The key is not an AES-256 key."));
        }
        if self.is_extractable() {
            return Err(invalid_state("The key is extractable: set its attribute to false."));
        }
        Ok(SecretKey::from_object(self.0.object))
    }
}

struct Entry {
    key: SecretKey,
    searched: Instant,
    /// After a restore, which ends the login, a reference may be another key's.
    login_generation: u64,
}

/// Usable keys that were found recently.
#[derive(Default)]
pub(crate) struct Cache(Mutex<HashMap<String, Entry>>);

impl Cache {
    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(
        &self,
        label: &str,
        login_generation: u64,
        now: Instant,
    ) -> Option<SecretKey> {
        let is_current = |entry: &&Entry| {
            entry.login_generation == login_generation
                && now.duration_since(entry.searched) < Duration::from_secs(KEY_CACHE_SECONDS)
        };
        self.entries().get(label).filter(is_current).map(|entry| entry.key.clone())
    }

    pub(crate) fn insert(
        &self,
        label: &str,
        key: SecretKey,
        login_generation: u64,
        searched: Instant,
    ) {
        let mut entries = self.entries();
        if entries.len() >= KEY_CACHE_ENTRIES {
            entries.clear();
        }
        entries.insert(label.to_owned(), Entry { key, searched, login_generation });
    }

    pub(crate) fn remove(&self, label: &str) {
        self.entries().remove(label);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_remembered_briefly_and_for_one_login() {
        let (cache, now) = (Cache::default(), Instant::now());
        cache.insert("key", SecretKey::from_reference(7), 1, now);
        assert!(cache.get("key", 1, now).is_some());
        assert!(cache.get("key", 2, now).is_none());
        assert!(cache.get("key", 1, now + Duration::from_secs(KEY_CACHE_SECONDS)).is_none());
    }
}
