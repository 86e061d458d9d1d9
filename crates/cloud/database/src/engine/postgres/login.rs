//! Logs in to PostgreSQL, and switches to a new password after a rotation.

use std::sync::{Arc, Mutex, OnceLock};

use super::client::Client;
use super::url::{self, Host, Login};
use crate::{EngineError, Error, Result, lock};

/// A callback that reads the database URL as it is configured now. It may block.
pub(crate) type UrlSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;

pub(super) struct Logins {
    pub(super) source: OnceLock<UrlSource>,
    /// The login that a server has accepted last, or else the initial one.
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

    /// Connects with the current login. If the server refuses that, it tries the login from the
    /// source, and adopts it only if the server accepts it. The source may therefore change before
    /// the server does. Any refusal triggers the second attempt, because poolers use various error
    /// codes for a wrong password.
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
