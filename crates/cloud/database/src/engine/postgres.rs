//! Finds the primary among the hosts of a PostgreSQL URL.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;

use super::POSTGRES;
use super::link::{Link, Statement};
use super::login::{Logins, UrlSource};
use super::url::{Host, Login};
use crate::error::within;
use crate::{Error, Result, lock};

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// What the connections to all hosts have in common.
struct Access {
    pooled: bool,
    logins: Logins,
}

pub(super) struct Servers {
    hosts: Vec<Host>,
    access: Arc<Access>,
    /// The server in use, with its address. It is kept for as long as it works.
    current: Mutex<Option<Host>>,
}

pub(super) struct Connected {
    pub(super) link: Link,
    pub(super) writable: bool,
    host: Host,
}

impl Servers {
    pub(super) fn new(hosts: Vec<Host>, pooled: bool, login: Login) -> Self {
        let access = Arc::new(Access { pooled, logins: Logins::new(login) });
        Self { hosts, access, current: Mutex::default() }
    }

    pub(super) fn follow_login(&self, source: UrlSource) {
        self.access.logins.source.get_or_init(|| source);
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.iter().map(Host::name).collect()
    }

    pub(super) fn name(&self) -> String {
        lock(&self.current).as_ref().map_or_else(|| self.names().join(","), Host::name)
    }

    /// Makes the next connection search all hosts. Returns whether a server was in use.
    pub(super) fn forget(&self) -> bool {
        lock(&self.current).take().is_some()
    }

    pub(super) async fn connect(&self) -> Result<Link> {
        let current = lock(&self.current).clone();
        if let Some(host) = current {
            return Ok(connect(host, Arc::clone(&self.access)).await?.link);
        }
        let found = self.search().await?;
        let host = lock(&self.current).get_or_insert_with(|| found.host.clone()).clone();
        // Concurrent searches can end differently, and all connections must reach one server.
        if (host.name(), host.address) == (found.host.name(), found.host.address) {
            Ok(found.link)
        } else {
            Ok(connect(host, Arc::clone(&self.access)).await?.link)
        }
    }

    /// Tries all hosts at once, so that a silent one delays nothing. A primary that was made
    /// read-only, as providers do when its disk is full, is the last resort.
    pub(super) async fn search(&self) -> Result<Connected> {
        let mut attempts = JoinSet::new();
        for host in &self.hosts {
            let (host, access) = (host.clone(), Arc::clone(&self.access));
            attempts.spawn(async move {
                let name = host.name();
                let connected = search_addresses(host, access).await;
                connected.map_err(|error| match error {
                    error if !error.is_transient() => error,
                    error => {
                        let cause = error.to_string();
                        let cause = cause.trim_start_matches("database: ");
                        Error::Unavailable(format!("{name}: {cause}"))
                    }
                })
            });
        }
        best(attempts).await
    }
}

async fn search_addresses(host: Host, access: Arc<Access>) -> Result<Connected> {
    if host.address.is_some() || host.socket().is_some() {
        return connect(host, access).await;
    }
    let name = (host.options.get_host().to_owned(), host.options.get_port());
    let resolve = async { Ok(tokio::net::lookup_host(name).await.map_err(sqlx::Error::Io)?) };
    let mut attempts = JoinSet::new();
    for address in within(CONNECT_DEADLINE, "resolving the name", resolve).await? {
        let host = Host { address: Some(address.ip()), ..host.clone() };
        attempts.spawn(connect(host, Arc::clone(&access)));
    }
    best(attempts).await
}

/// The first writable server, or else a read-only one, or else the most telling error.
async fn best(mut attempts: JoinSet<Result<Connected>>) -> Result<Connected> {
    let (mut read_only, mut errors) = (None, Vec::new());
    while let Some(attempt) = attempts.join_next().await {
        match attempt.unwrap_or_else(|error| Err(Error::Unavailable(error.to_string()))) {
            Ok(connected) if connected.writable => return Ok(connected),
            Ok(connected) => read_only = Some(connected),
            Err(error) => errors.push(error),
        }
    }
    read_only.ok_or_else(|| match errors.iter().position(|error| !error.is_transient()) {
        Some(index) => errors.swap_remove(index),
        None => unavailable(&errors),
    })
}

/// One error that names each distinct cause.
fn unavailable(errors: &[Error]) -> Error {
    let cause = |text: String| text.strip_prefix("database: ").unwrap_or(&text).to_owned();
    let causes = BTreeSet::from_iter(errors.iter().map(Error::to_string).map(cause));
    Error::Unavailable(Vec::from_iter(causes).join("; "))
}

/// Refuses a standby, whose records can be arbitrarily old.
async fn connect(host: Host, access: Arc<Access>) -> Result<Connected> {
    // Setting the mode discards the cached certificates, so that renewed files are read.
    let mut options = host.options.clone().ssl_mode(host.options.get_ssl_mode());
    if let Some(address) = host.address {
        options = options.hostaddr(address);
    }
    // A pooler replays these startup parameters with SET, which changes their source.
    let examine = Statement::script(format!(
        "SELECT {}, COUNT(*) FROM pg_settings WHERE source <> 'client' \
         AND name IN ('DateStyle', 'TimeZone', 'application_name', 'client_encoding')",
        POSTGRES.role
    ));
    let attempt = async {
        let connection = Box::pin(access.logins.connect(&options)).await?;
        let mut link = Link::Postgres { connection, pooled: access.pooled };
        let rows = link.fetch(&examine, false).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        if let Link::Postgres { pooled, .. } = &mut link {
            *pooled |= row.integer(1)? > 0;
        }
        match row.text(0)? {
            "standby" => Err(Error::Unavailable("the server is a standby".into())),
            role => Ok(Connected { link, writable: role == "primary", host }),
        }
    };
    within(CONNECT_DEADLINE, "connecting", attempt).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_named_once_and_whole() {
        let refused = || Error::from(sqlx::Error::Io(std::io::Error::other("refused")));
        let standby = Error::Unavailable("the server is a standby".into());
        assert_eq!(
            unavailable(&[standby, unavailable(&[refused()]), refused()]).to_string(),
            "database: error communicating with database: refused; the server is a standby"
        );
    }
}
