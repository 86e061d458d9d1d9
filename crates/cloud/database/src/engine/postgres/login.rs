//! Logs in to PostgreSQL, also after the password has been rotated.

use std::sync::{Arc, Mutex, OnceLock};

use super::client::Client;
use super::url::{self, Host, Login};
use crate::{EngineError, Error, Result, lock};

/// Reads the present URL, and may block.
pub(crate) type UrlSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;

pub(super) struct Logins {
    pub(super) source: OnceLock<UrlSource>,
    /// The last one that a server has accepted, or the first.
    current: Mutex<Login>,
}

impl Logins {
    pub(super) const fn new(first: Login) -> Self {
        Self { source: OnceLock::new(), current: Mutex::new(first) }
    }

    async fn read(&self) -> Option<Login> {
        let source = Arc::clone(self.source.get()?);
        url::login(&tokio::task::spawn_blocking(move || source()).await.ok()??).ok()
    }

    /// The source's login replaces the current one only when a server refuses that and accepts the
    /// other, so the source may change before the server does. Poolers refuse with various codes.
    pub(super) async fn connect(&self, host: &Host) -> Result<Client> {
        let current = lock(&self.current).clone();
        let refusal = match Client::connect(host, &current.apply(&host.startup)).await {
            Err(refusal @ Error::Engine(EngineError::Server { .. })) => refusal,
            result => return result,
        };
        let next = self.read().await.filter(|it| *it != current).ok_or(refusal)?;
        let connection = Client::connect(host, &next.apply(&host.startup)).await?;
        tracing::info!("the database has accepted the new login");
        *lock(&self.current) = next;
        Ok(connection)
    }
}
