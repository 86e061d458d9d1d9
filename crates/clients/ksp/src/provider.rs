//! An open provider, and the logins that a process's providers share.
//!
//! Windows programs often open the provider for each operation, so a login outlives its handles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_crypto::constant_time_eq;
use casemate_sdk::{Client, Config, Credentials};

use crate::error::{Error, Nte, Result, ensure};

/// A busy server would otherwise try a wrong password on every handshake.
const RETRY_REJECTED_AFTER: Duration = Duration::from_secs(60);

enum Login {
    Accepted(Arc<Client>),
    Rejected(Instant),
}

/// The latest login of each user.
static LOGINS: Mutex<BTreeMap<String, (Credentials, Login)>> = Mutex::new(BTreeMap::new());

pub(crate) struct Provider {
    pub(crate) name: String,
    settings: fn() -> Result<(Config, Credentials)>,
    client: Mutex<Option<Arc<Client>>>,
}

impl Provider {
    /// Does not connect: Windows opens every provider merely to list its algorithms.
    pub(crate) fn new(name: String, settings: fn() -> Result<(Config, Credentials)>) -> Self {
        Self { name, settings, client: Mutex::default() }
    }

    /// Returns a client that is logged in. The settings are read again whenever a login has ended.
    pub(crate) fn client(&self) -> Result<Arc<Client>> {
        let slot = || self.client.lock().unwrap_or_else(PoisonError::into_inner);
        let current = slot().clone();
        if let Some(client) = current.filter(|client| client.is_logged_in()) {
            return Ok(client);
        }
        let (config, credentials) = (self.settings)()?;
        let client = shared_login(config, credentials)?;
        *slot() = Some(Arc::clone(&client));
        Ok(client)
    }
}

fn shared_login(config: Config, credentials: Credentials) -> Result<Arc<Client>> {
    let started = Instant::now();
    let mut logins = LOGINS.lock().unwrap_or_else(PoisonError::into_inner);
    let same = |known: &Credentials| {
        constant_time_eq(known.password().as_bytes(), credentials.password().as_bytes())
    };
    match logins.get(credentials.user()).filter(|(known, _)| same(known)) {
        Some((_, Login::Accepted(client))) if client.is_logged_in() => {
            return Ok(Arc::clone(client));
        }
        Some((_, Login::Rejected(at))) if at.elapsed() < RETRY_REJECTED_AFTER => {
            return Err(Nte::IncorrectPassword.into());
        }
        _ => {}
    }
    // During an outage, threads queued on the lock must not wait out one deadline after another.
    ensure(started.elapsed() < config.deadline, Nte::DeviceNotReady)?;
    let client = Arc::new(Client::new(config));
    let outcome = client.login(&credentials).map_err(Error::from);
    let login = match outcome {
        Ok(()) => Login::Accepted(Arc::clone(&client)),
        Err(Error { code: Nte::IncorrectPassword, .. }) => Login::Rejected(Instant::now()),
        Err(error) => return Err(error),
    };
    logins.insert(credentials.user().to_owned(), (credentials, login));
    outcome.map(|()| client)
}
