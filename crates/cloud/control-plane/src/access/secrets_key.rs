//! The keys that encrypt secrets in the database, with AES-256-GCM in the first service cluster.
//!
//! A ciphertext is `MARKER || version (u32, big-endian) || IV || data`. Version 0 is the key that
//! the cluster gets when it is set up, and its ciphertexts have neither marker nor version.

use std::sync::Arc;

use casemate_crypto::Secret;
use casemate_database::{Merge, Migration, Reads, Record, Schema, SecretCipher};
use casemate_sdk::{AttributeType, Attributes, KeySpec, Mechanism, ObjectClass, SecretKey};
use serde::{Deserialize, Serialize};

use super::service::{SECRETS_KEY, ServiceAccess, Session};
use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid};

pub(crate) const SCHEMA: Schema =
    Schema { component: "secrets", migrations: &[Migration::Tables(&[KeyInUse::TABLE])] };

/// Begins a ciphertext that names its key's version. A ciphertext of version 0 begins with a random
/// IV, which matches the marker only once in 2^64 times.
const MARKER: &[u8; 8] = b"casemate";
const IV_BYTES: usize = 12;

/// The record that says which version of the key encrypts new secrets.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyInUse {
    #[serde(rename = "generation")]
    version: u32,
}

impl Record for KeyInUse {
    const TABLE: &'static str = "secrets_key";

    fn id(&self) -> String {
        "in-use".into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

fn label(version: u32) -> String {
    format!("{SECRETS_KEY}-{version}")
}

fn header(version: u32) -> Vec<u8> {
    if version == 0 { Vec::new() } else { [&MARKER[..], &version.to_be_bytes()].concat() }
}

/// Splits a ciphertext into the key's version, the IV and the data.
fn parse(ciphertext: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (version, rest) = match ciphertext.strip_prefix(MARKER) {
        Some(rest) => rest.split_first_chunk().map(|(it, rest)| (u32::from_be_bytes(*it), rest))?,
        None => (0, ciphertext),
    };
    rest.split_at_checked(IV_BYTES).map(|(iv, data)| (version, iv, data))
}

/// Finds the keys of a version. There can be two after a merge, if the key was rotated in both of
/// the merged histories.
fn find_all(session: &Session, version: u32) -> Result<Vec<SecretKey>> {
    if version == 0 {
        return Ok(vec![session.secrets_key.clone()]);
    }
    let filter = Attributes::new().class(ObjectClass::SecretKey).label(&label(version));
    Ok(session.client.find(filter)?.into_iter().map(SecretKey::from_object).collect())
}

fn missing(version: u32) -> HostingError {
    invalid(format!("the first service cluster lacks secrets key {version}"))
}

fn find(session: &Session, version: u32) -> Result<SecretKey> {
    find_all(session, version)?.into_iter().next().ok_or_else(|| missing(version))
}

/// Encrypts and decrypts the database's secrets, and replaces their key.
pub struct SecretsKey {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<ServiceAccess>,
}

impl SecretsKey {
    /// The service cluster that holds the key.
    pub const CLUSTER: &'static str = "service-1";

    fn version(&self) -> Result<u32> {
        let id = KeyInUse::default().id();
        let reads = Reads::default().record::<KeyInUse>(&id);
        let found = self.context.run(self.context.database.read_or_presume(&reads))?;
        Ok(found.get_many::<KeyInUse>(&[id])?.pop().map_or(0, |key| key.version))
    }

    /// Whether the cluster lacks the key that the database uses, because the cluster was restored
    /// from a backup that is older than that key.
    pub fn is_missing(&self) -> Result<bool> {
        let version = self.version()?;
        if version == 0 {
            return Ok(false);
        }
        self.access.with_session(|session| Ok(find_all(session, version)?.is_empty()))
    }

    /// Generates a new key and returns its version. Back up the first service cluster before
    /// calling [`Self::use_version`], so that no secret depends on a key without a backup.
    pub fn create(&self) -> Result<u32> {
        let session = self.access.session()?;

        // The lock keeps two commands from generating two keys under one label.
        let _lock = self.context.run(self.context.database.begin_named(KeyInUse::TABLE))?;
        let named = |version| Attributes::new().label(&label(version));
        let mut version = self.version()? + 1;
        // Never reuse a key that exists already: a thief of the login may have imported it.
        while session.client.count(named(version))? > 0 {
            version += 1;
        }

        let key = named(version)
            .token(true)
            .extractable(false)
            .with_flag(AttributeType::Destroyable, false)
            .with_flag(AttributeType::Encrypt, true)
            .with_flag(AttributeType::Decrypt, true);
        session.client.generate_key(KeySpec::Aes256, key)?;
        Ok(version)
    }

    /// Makes all front ends encrypt new secrets under this key. Earlier keys keep decrypting.
    pub fn use_version(&self, version: u32) -> Result<()> {
        find(&*self.access.session()?, version)?;
        self.context.run(self.context.database.put(&KeyInUse { version }))
    }

    /// Switches to the newest key version that any of the merged histories used.
    ///
    /// Returns whether the key has ever been rotated, in which case the merged records may hold
    /// secrets under an earlier version.
    pub fn follow_merges(&self, merges: &[Merge]) -> Result<bool> {
        for merge in merges {
            if let Some([_, Some(KeyInUse { version }), _]) = merge.versions()?.pop()
                && version > self.version()?
            {
                self.use_version(version)?;
            }
        }
        Ok(self.version()? > 0)
    }

    fn encrypt_secret(&self, context: &str, plaintext: &[u8]) -> Result<Vec<u8>> {
        let version = self.version()?;
        let encrypted = self.access.with_session(|session| {
            let mechanism = Mechanism::aes_gcm(context.as_bytes());
            Ok(session.client.encrypt(&find(session, version)?, mechanism, plaintext)?)
        })?;
        let iv = encrypted.iv.ok_or(casemate_sdk::Error::UnexpectedReply)?;
        Ok([&*header(version), &*iv, &*encrypted.data].concat())
    }

    fn decrypt_secret(&self, context: &str, ciphertext: &[u8]) -> Result<Secret> {
        let (version, iv, data) =
            parse(ciphertext).ok_or_else(|| invalid("the ciphertext is truncated"))?;
        self.access.with_session(|session| {
            let mut result = Err(missing(version));
            for key in find_all(session, version)? {
                let mechanism = Mechanism::aes_gcm_with_iv(iv, context.as_bytes());
                result = result.or_else(|_| Ok(session.client.decrypt(&key, mechanism, data)?));
            }
            result.map(|plaintext| Secret::from_slice(&plaintext))
        })
    }
}

fn cipher_error(error: HostingError) -> casemate_database::Error {
    casemate_database::Error::Cipher(error.to_string())
}

impl SecretCipher for SecretsKey {
    fn encrypt(&self, context: &str, plaintext: &[u8]) -> casemate_database::Result<Vec<u8>> {
        self.encrypt_secret(context, plaintext).map_err(cipher_error)
    }

    fn decrypt(&self, context: &str, ciphertext: &[u8]) -> casemate_database::Result<Secret> {
        self.decrypt_secret(context, ciphertext).map_err(cipher_error)
    }
}

#[cfg(test)]
mod tests {
    use super::{header, parse};

    #[test]
    fn a_ciphertext_names_its_key_version_unless_that_is_the_first() {
        let (iv, data) = ([7; 12], [9; 20]);
        assert!(header(0).is_empty());
        for version in [0, 1, u32::MAX] {
            let ciphertext = [&header(version)[..], &iv, &data].concat();
            assert_eq!(parse(&ciphertext), Some((version, &iv[..], &data[..])));
            assert_eq!(parse(&ciphertext[..ciphertext.len() - 21]), None);
        }
    }
}
