//! Answers the calls of one external key store with the keys of one crypto user.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_sdk::{AsyncClient, Client, Refusal, SecretKey};
use serde::Serialize;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::error::{dependency_timeout, from_sdk, internal};
use crate::keys::{Cache, Key};
use crate::request::Call;
use crate::{Fleet, Request, Result, Route, cipher, health, limits};

type Body = Zeroizing<Vec<u8>>;

/// An external key store. It needs a Tokio runtime.
pub struct KeyStore {
    client: Arc<AsyncClient>,
    cache: Cache,
    searches: Arc<Semaphore>,
}

/// The buffer is sized in advance, because growing would leave plaintext behind.
fn encode(reply: &impl Serialize, data_bytes: usize) -> Result<Body> {
    let mut body = Zeroizing::new(Vec::with_capacity(data_bytes * 4 / 3 + 200));
    serde_json::to_writer(&mut *body, reply).map_err(|error| internal(error.to_string()))?;
    Ok(body)
}

impl KeyStore {
    /// The caller keeps `client` logged in as a crypto user.
    #[must_use]
    pub fn new(client: Arc<AsyncClient>) -> Self {
        let searches = Arc::new(Semaphore::new(limits::SEARCHES));
        Self { client, cache: Cache::default(), searches }
    }

    /// Performs an authenticated request, and returns the JSON body of its response.
    pub async fn answer(
        &self,
        route: Route<'_>,
        request: &Request,
        fleet: Fleet<'_>,
    ) -> Result<Zeroizing<Vec<u8>>> {
        let answer = self.perform(route.key_id, request.call(route.operation)?, fleet);
        let answer = tokio::time::timeout(Duration::from_secs(limits::CALL_SECONDS), answer).await;
        answer.unwrap_or_else(|_| Err(dependency_timeout("No HSM answered in time.")))
    }

    async fn perform(&self, label: &str, call: Call<'_>, fleet: Fleet<'_>) -> Result<Body> {
        let client = &*self.client;
        match call {
            Call::Health => {
                self.blocking(health::check).await?;
                encode(&fleet.describe(), 0)
            }
            Call::Metadata => encode(&self.find(label).await?.metadata(), 0),
            Call::Encrypt { plaintext, aad, integrity_value } => {
                let encrypt = |key| async move {
                    cipher::encrypt(client, &key, plaintext, aad, integrity_value).await
                };
                encode(&self.with_key(label, encrypt).await?, plaintext.len())
            }
            Call::Decrypt { sealed, aad } => {
                let decrypt = |key| async move { cipher::decrypt(client, &key, sealed, aad).await };
                encode(&self.with_key(label, decrypt).await?, sealed.ciphertext.len())
            }
        }
    }

    async fn with_key<T, F: Future<Output = casemate_sdk::Result<T>>>(
        &self,
        label: &str,
        operation: impl Fn(SecretKey) -> F,
    ) -> Result<T> {
        let (generation, now) = (self.client.blocking().login_generation(), Instant::now());
        if let Some(key) = self.cache.get(label, generation, now) {
            match operation(key).await {
                // Another key may have the label by now.
                Err(error) if error.refusal() == Some(Refusal::KeyHandleInvalid) => {
                    self.cache.remove(label);
                }
                result => return result.map_err(from_sdk),
            }
        }
        let key = self.find(label).await?.into_usable()?;
        self.cache.insert(label, key.clone(), generation, now);
        operation(key).await.map_err(from_sdk)
    }

    async fn find(&self, label: &str) -> Result<Key> {
        let label = label.to_owned();
        self.blocking(move |client| Key::find(client, &label)).await
    }

    /// The thread keeps the permit, because it goes on after the call has timed out.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Client) -> casemate_sdk::Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = Arc::clone(&self.searches).acquire_owned().await;
        let client = Arc::clone(&self.client);
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(client.blocking())
        });
        done.await.map_err(|error| internal(error.to_string()))?.map_err(from_sdk)
    }
}
