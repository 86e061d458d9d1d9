//! Logs in to PostgreSQL, also after the password has been rotated.

use std::sync::{Arc, Mutex, OnceLock};

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection};

use super::url::{self, Login};
use crate::{Error, Result, lock};

/// Reads the present URL, and may block.
pub(crate) type UrlSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// What libpq accepts and rustls does not, by the name of rustls's error.
const CERTIFICATE_REQUIREMENTS: [(&str, &str); 4] = [
    (
        "UnsupportedCertVersion",
        "each certificate must be X.509 version 3, in every sslmode: issue it again with a \
         subjectAltName extension",
    ),
    (
        "CaUsedAsEndEntity",
        "the server's certificate must not be that of a CA, even if it is self-signed: issue it \
         again with basicConstraints=CA:FALSE and a subjectAltName extension",
    ),
    (
        "NotValidForName",
        "the server's certificate must have the URL's host in its subjectAltName extension, \
         because the CN does not count",
    ),
    ("UnknownIssuer", "sslrootcert must name the CA that has issued the server's certificate"),
];

fn explain(error: sqlx::Error) -> Error {
    let is_tls = matches!(error, sqlx::Error::Io(_) | sqlx::Error::Tls(_));
    let cause = format!("{error:?}");
    match CERTIFICATE_REQUIREMENTS.iter().find(|(name, _)| is_tls && cause.contains(name)) {
        Some(&(_, requirement)) => Error::Certificate { requirement, cause: error.to_string() },
        None => error.into(),
    }
}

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
    pub(super) async fn connect(&self, options: &PgConnectOptions) -> Result<PgConnection> {
        let current = lock(&self.current).clone();
        let refusal = match current.apply(options).connect().await {
            Err(refusal @ sqlx::Error::Database(_)) => refusal,
            result => return result.map_err(explain),
        };
        let next = self.read().await.filter(|it| *it != current).ok_or(refusal)?;
        let connection = next.apply(options).connect().await.map_err(explain)?;
        tracing::info!("the database has accepted the new login");
        *lock(&self.current) = next;
        Ok(connection)
    }
}
