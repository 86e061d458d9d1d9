//! Encrypted fields of records. The caller supplies the cipher, whose key is not in the database.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_crypto::Secret;

use crate::round_trips::spawn_counted;
use crate::{Error, Result};

/// Authenticated encryption for secrets in records. `context` names the record, so that a
/// ciphertext cannot be moved to another record. The methods may block.
pub trait SecretCipher: Send + Sync {
    /// Encrypts `plaintext` and binds it to `context`.
    fn encrypt(&self, context: &str, plaintext: &[u8]) -> Result<Vec<u8>>;

    /// Decrypts what `encrypt` returned for the same context.
    fn decrypt(&self, context: &str, ciphertext: &[u8]) -> Result<Secret>;
}

/// An encrypted field of a record.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Encrypted(String);

/// A [`SecretCipher`] for asynchronous callers.
#[derive(Clone)]
pub struct Secrets(Arc<dyn SecretCipher>);

fn failed(cause: impl ToString) -> Error {
    Error::Cipher(cause.to_string())
}

impl Secrets {
    /// Wraps `cipher`.
    #[must_use]
    pub fn new(cipher: Arc<dyn SecretCipher>) -> Self {
        Self(cipher)
    }

    /// Encrypts a secret for the record that `context` names.
    pub async fn encrypt(&self, context: &str, secret: &Secret) -> Result<Encrypted> {
        let (cipher, context) = (Arc::clone(&self.0), context.to_owned());
        let secret = Secret::from_slice(secret.expose());
        let task = spawn_counted(move || cipher.encrypt(&context, secret.expose()));
        Ok(Encrypted(BASE64_STANDARD.encode(task.await.map_err(failed)??)))
    }

    /// Decrypts a secret, and encrypts it again under the key that is now in use.
    pub async fn reencrypt(&self, context: &str, encrypted: &Encrypted) -> Result<Encrypted> {
        self.encrypt(context, &self.decrypt(context, encrypted).await?).await
    }

    /// Decrypts a secret of the record that `context` names.
    pub async fn decrypt(&self, context: &str, encrypted: &Encrypted) -> Result<Secret> {
        let (cipher, context) = (Arc::clone(&self.0), context.to_owned());
        let ciphertext = BASE64_STANDARD.decode(&encrypted.0).map_err(failed)?;
        spawn_counted(move || cipher.decrypt(&context, &ciphertext)).await.map_err(failed)?
    }
}
