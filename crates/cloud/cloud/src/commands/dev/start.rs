//! Decides when the start of a local cloud has succeeded or failed, and why.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use casemate_health::observation::Observation;
use casemate_health::{Report, Severity};
use casemate_installation::START_TIMEOUT;
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_local::Daemon;
use casemate_monitor::socket;
use serde_json::json;

/// How a daemon's fatal error begins in its log.
const FATAL: &[u8] = b"casemate-hsmd: ";

pub(super) struct Start {
    began: Instant,
    config: Config,
    /// The length of each daemon's log before this start, so that errors of earlier starts are
    /// ignored.
    logged: BTreeMap<PathBuf, usize>,
}

/// The directories of the first service cluster's daemons.
fn daemons(config: &Config) -> Vec<PathBuf> {
    let entries = fs::read_dir(config.hsms.directory.join("instances")).into_iter().flatten();
    let own =
        entries.flatten().filter(|it| it.file_name().to_string_lossy().starts_with("service-1-"));
    own.map(|it| it.path()).collect()
}

fn log(daemon: &Path) -> Vec<u8> {
    fs::read(daemon.join("log")).unwrap_or_default()
}

/// Lists what keeps the front end from serving, as sentences for the user.
fn causes(seen: &Observation) -> Vec<String> {
    let findings = Report::of(seen).findings.into_iter();
    let findings = findings.filter(|it| it.severity == Severity::Unavailable).map(|it| {
        let cause = json!(it)["cause"].as_str().map(|cause| format!(" ({cause})"));
        it.summary + &cause.unwrap_or_default()
    });
    let clusters = seen.service_clusters.iter().filter_map(|(name, it)| {
        Some(format!("{name}: {}.", it.members.as_ref()?.cause.as_ref()?))
    });
    let jobs = seen.reconciler.iter().flat_map(|it| &it.jobs);
    let jobs = jobs.filter_map(|it| Some(format!("{}: {}.", it.name, it.failure.as_ref()?)));
    findings.chain(clusters).chain(jobs).collect()
}

/// Returns why the front end is not healthy, or `None` if it is.
pub(super) fn obstacle(config: &Config) -> Option<String> {
    match socket::ask(config) {
        Ok(Some(seen)) if Report::of(&seen).is_healthy() => None,
        Ok(Some(seen)) => Some(causes(&seen).join(" ")),
        Ok(None) => Some(format!("no front end runs at {}", config.listen)),
        Err(error) => Some(format!("the front end does not answer: {error}")),
    }
}

impl Start {
    /// Call this before the front end starts.
    pub(super) fn begin(config: Config) -> Self {
        let logged = daemons(&config).into_iter().map(|it| (log(&it).len(), it));
        let logged = logged.map(|(length, daemon)| (daemon, length)).collect();
        Self { began: Instant::now(), config, logged }
    }

    pub(super) const fn config(&self) -> &Config {
        &self.config
    }

    fn has_failed(&self, daemon: &Path) -> bool {
        let (log, before) = (log(daemon), self.logged.get(daemon).copied().unwrap_or(0));
        let mut lines = log.get(before..).unwrap_or(&log).split_inclusive(|byte| *byte == b'\n');
        lines.any(|line| line.starts_with(FATAL) && line.ends_with(b"\n"))
    }

    /// Fails if the start has taken too long, or if every HSM has exited with an error.
    pub(super) fn check(&self) -> Result<()> {
        let daemons = daemons(&self.config);
        if let Some(first) = daemons.first()
            && daemons.iter().all(|it| self.has_failed(it))
        {
            let (cause, log) = (Daemon::at(first).last_error(), first.join("log"));
            return Err(format!("the HSM did not start: {cause} (from {})", log.display()).into());
        }

        if self.began.elapsed() < START_TIMEOUT {
            return Ok(());
        }
        let cause = obstacle(&self.config).unwrap_or_else(|| "the first login failed".into());
        let seconds = START_TIMEOUT.as_secs();
        Err(format!("the local cloud was not ready within {seconds} seconds: {cause}").into())
    }
}
