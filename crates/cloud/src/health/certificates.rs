//! Reads the validity of the certificates that the configuration names, and of the servers' own.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_health::observation::Validity;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::handshake;
use super::monitor::Monitor;
use crate::backend::Backend;
use crate::config::Config;
use crate::error::Result;

const PAUSE: Duration = Duration::from_secs(60);
const DATABASE_PAUSE: Duration = Duration::from_secs(600);
/// PostgreSQL's `SSLRequest`, which a server accepts with `S`.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const OWN_ROOTS: [&str; 4] =
    ["provider-root.crt", "manufacturer-root.crt", "service-root.crt", "kms-client-root.crt"];

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// It works until its first certificate expires.
    Chain,
    /// A list of CAs may keep an old one beside its successor, so the last to expire counts.
    Roots,
}

pub(super) fn enter(monitor: &Monitor, name: &str, kind: Kind, certificates: &[Vec<u8>]) {
    let periods = certificates.iter().filter_map(|it| casemate_service::tls::period(it).ok());
    let period = match kind {
        Kind::Chain => periods.min_by_key(|it| it.end),
        Kind::Roots => periods.max_by_key(|it| it.end),
    };
    let entry = period.map(|it| (name.into(), Validity { start: it.start, end: it.end }));
    monitor.update(|seen| seen.other_certificates.extend(entry));
}

fn parameter(url: &str, name: &str) -> Option<String> {
    let value = url.split(['?', '&']).find_map(|it| it.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into())
}

fn files(config: &Config, database_url: &str) -> Vec<(String, Kind, PathBuf)> {
    let mut files = Vec::new();
    let mut add = |name: &str, kind, file: Option<PathBuf>| {
        files.extend(file.map(|it| (name.to_owned(), kind, it)));
    };
    for name in OWN_ROOTS {
        add(name, Kind::Roots, Some(config.hsms.directory.join(name)));
    }
    for (name, kind) in [("sslrootcert", Kind::Roots), ("sslcert", Kind::Chain)] {
        add(&format!("database.{name}"), kind, parameter(database_url, name).map(Into::into));
    }
    let trail = config.trail.as_ref().map(casemate_trail::TrailConfig::store);
    for (name, store) in [("backup.ca_file", config.backup.as_ref()), ("trail.ca_file", trail)] {
        add(name, Kind::Roots, store.and_then(|it| it.ca_file.clone()));
    }
    for (number, it) in (1..).zip(&config.xks_endpoints) {
        add(&format!("xks_endpoints.{number}.ca_file"), Kind::Roots, Some(it.ca_file.clone()));
    }
    for (number, it) in (1..).zip(&config.oidc_issuers) {
        add(&format!("oidc_issuers.{number}.ca_file"), Kind::Roots, it.ca_file.clone());
    }
    files
}

async fn of_postgres(server: String) -> Result<Vec<Vec<u8>>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&SSL_REQUEST).await?;
    if stream.read_u8().await? != b'S' {
        return Ok(Vec::new());
    }
    handshake::certificates(stream).await
}

/// A certificate that cannot be read keeps its last entry. What uses it reports that failure.
pub(super) fn follow(monitor: Arc<Monitor>, backend: &Backend) -> Result<()> {
    let url = backend.config.prepare_database_url()?;
    let is_verified = parameter(&url, "sslmode").is_some_and(|it| it.starts_with("verify"));
    let (files, database) = (files(&backend.config, &url), backend.database.clone());
    let (runtime, mut due) = (backend.runtime.handle().clone(), Instant::now());
    std::thread::Builder::new().name("health".into()).spawn(move || {
        loop {
            for (name, kind, file) in &files {
                let certificates = casemate_keyfile::read_certificates(file).unwrap_or_default();
                enter(&monitor, name, *kind, &certificates);
            }
            if is_verified && Instant::now() >= due {
                let chain =
                    runtime.block_on(handshake::in_time(of_postgres(database.state().server)));
                enter(&monitor, "PostgreSQL", Kind::Chain, &chain.unwrap_or_default());
                due = Instant::now() + DATABASE_PAUSE;
            }
            std::thread::sleep(PAUSE);
        }
    })?;
    Ok(())
}
