//! The keys that encrypt secrets in the database, with AES-256-GCM in the first service cluster.
//!
//! A ciphertext is `MARKER || generation (u32, big-endian) || IV || data`. One of generation 0,
//! the key that the cluster is set up with, has neither marker nor generation.

use std::sync::Arc;

use casemate_crypto::Secret;
use casemate_database::{Merge, Migration, Record, Schema, SecretCipher};
use casemate_sdk::{AttributeType, Attributes, KeySpec, Mechanism, ObjectClass, SecretKey};
use serde::{Deserialize, Serialize};

use super::service::{SECRETS_KEY, ServiceAccess, Session};
use crate::site::Site;
use crate::site::error::{HostingError, Result, invalid};

pub(crate) const SCHEMA: Schema =
    Schema { component: "secrets", migrations: &[Migration::Tables(&[KeyInUse::TABLE])] };

/// One random IV in 2^64 begins like this.
const MARKER: &[u8; 8] = b"casemate";
const IV_BYTES: usize = 12;

/// The generation that encrypts new secrets.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyInUse {
    generation: u32,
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

fn label(generation: u32) -> String {
    format!("{SECRETS_KEY}-{generation}")
}

fn header(generation: u32) -> Vec<u8> {
    if generation == 0 { Vec::new() } else { [&MARKER[..], &generation.to_be_bytes()].concat() }
}

/// The generation, the IV and the data.
fn parse(ciphertext: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (generation, rest) = match ciphertext.strip_prefix(MARKER) {
        Some(rest) => rest.split_first_chunk().map(|(it, rest)| (u32::from_be_bytes(*it), rest))?,
        None => (0, ciphertext),
    };
    rest.split_at_checked(IV_BYTES).map(|(iv, data)| (generation, iv, data))
}

/// A generation has two keys if both histories of a merge have rotated.
fn find_all(session: &Session, generation: u32) -> Result<Vec<SecretKey>> {
    if generation == 0 {
        return Ok(vec![session.secrets_key.clone()]);
    }
    let filter = Attributes::new().class(ObjectClass::SecretKey).label(&label(generation));
    Ok(session.client.find(filter)?.into_iter().map(SecretKey::from_object).collect())
}

fn missing(generation: u32) -> HostingError {
    invalid(format!("the first service cluster lacks secrets key {generation}"))
}

fn find(session: &Session, generation: u32) -> Result<SecretKey> {
    find_all(session, generation)?.into_iter().next().ok_or_else(|| missing(generation))
}

/// Encrypts and decrypts the database's secrets, and replaces their key.
pub struct SecretsKey {
    pub(crate) site: Arc<Site>,
    pub(crate) access: Arc<ServiceAccess>,
}

impl SecretsKey {
    fn generation(&self) -> Result<u32> {
        let found = self.site.run(self.site.database.get(&KeyInUse::default().id()))?;
        Ok(found.map_or(0, |key: KeyInUse| key.generation))
    }

    /// Generates a key and returns its generation. Back up the first service cluster before
    /// [`Self::use_generation`].
    pub fn create(&self) -> Result<u32> {
        let session = self.access.session()?;

        // The lock keeps two commands from generating two keys under one label.
        let _lock = self.site.run(self.site.database.begin_named(KeyInUse::TABLE))?;
        let named = |generation| Attributes::new().label(&label(generation));
        let mut generation = self.generation()? + 1;
        // A key that exists already may have been imported by a thief of the login.
        while session.client.count(named(generation))? > 0 {
            generation += 1;
        }

        let key = named(generation)
            .token(true)
            .extractable(false)
            .with_flag(AttributeType::Destroyable, false)
            .with_flag(AttributeType::Encrypt, true)
            .with_flag(AttributeType::Decrypt, true);
        session.client.generate_key(KeySpec::Aes256, key)?;
        Ok(generation)
    }

    /// Makes all front ends encrypt new secrets under this key. Earlier keys keep decrypting.
    pub fn use_generation(&self, generation: u32) -> Result<()> {
        find(&*self.access.session()?, generation)?;
        self.site.run(self.site.database.put(&KeyInUse { generation }))
    }

    /// Goes on with the newest key of any history. Returns whether one has ever been replaced, so
    /// that the merged records may have secrets under another.
    pub fn follow_merges(&self, merges: &[Merge]) -> Result<bool> {
        for merge in merges {
            if let Some([_, Some(KeyInUse { generation }), _]) = merge.versions()?.pop()
                && generation > self.generation()?
            {
                self.use_generation(generation)?;
            }
        }
        Ok(self.generation()? > 0)
    }

    fn encrypt_secret(&self, context: &str, plaintext: &[u8]) -> Result<Vec<u8>> {
        let generation = self.generation()?;
        let encrypted = self.access.with_session(|session| {
            let mechanism = Mechanism::aes_gcm(context.as_bytes());
            Ok(session.client.encrypt(&find(session, generation)?, mechanism, plaintext)?)
        })?;
        let iv = encrypted.iv.ok_or(casemate_sdk::Error::UnexpectedReply)?;
        Ok([&*header(generation), &*iv, &*encrypted.data].concat())
    }

    fn decrypt_secret(&self, context: &str, ciphertext: &[u8]) -> Result<Secret> {
        let (generation, iv, data) =
            parse(ciphertext).ok_or_else(|| invalid("the ciphertext is truncated"))?;
        self.access.with_session(|session| {
            let mut result = Err(missing(generation));
            for key in find_all(session, generation)? {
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
    fn a_ciphertext_names_its_generation_unless_that_is_the_first() {
        let (iv, data) = ([7; 12], [9; 20]);
        assert!(header(0).is_empty());
        for generation in [0, 1, u32::MAX] {
            let ciphertext = [&header(generation)[..], &iv, &data].concat();
            assert_eq!(parse(&ciphertext), Some((generation, &iv[..], &data[..])));
            assert_eq!(parse(&ciphertext[..ciphertext.len() - 21]), None);
        }
    }
}
