//! `check trail`: verifies the signed digests and the log files of the audit trail. With
//! `--public-keys`, it needs no installation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use casemate_aws_wire::{AccountId, Timestamp, validate};
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::{Backend, config};
use casemate_trail::{ChainReport, PublicKeys, Selection, TrailConfig};
use tokio::runtime::Runtime;

#[derive(clap::Args)]
pub(crate) struct CheckTrail {
    /// The trail: s3://BUCKET/PREFIX or file:///DIRECTORY [default: trail.url]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The output of `aws cloudtrail list-public-keys` [default: the keys in the database]
    #[arg(long, value_name = "FILE")]
    public_keys: Option<PathBuf>,
    /// Check only this account, or `operator`
    #[arg(long, value_parser = parse_account)]
    account_id: Option<AccountId>,
    /// Ignore what is older, such as 2030-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// Fail if a chain ends before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
}

pub(super) fn parse_account(text: &str) -> Result<AccountId> {
    let is_valid = validate::is_account(text) || text == "operator";
    Ok(is_valid.then(|| AccountId::new(text)).ok_or("write twelve digits, or `operator`")?)
}

pub(super) fn parse_time(text: &str) -> Result<Timestamp> {
    Ok(Timestamp::parse(text).ok_or("write it as 2030-01-31 or 2030-01-31T12:00:00Z")?)
}

/// Reads only the `[trail]` table, because an auditor has no installation. The default
/// configuration file need not exist.
fn configured_trail(path: &Path) -> Result<Option<TrailConfig>> {
    #[derive(serde::Deserialize)]
    struct Document {
        trail: Option<TrailConfig>,
    }

    if config::is_unavailable_default(path) {
        return Ok(None);
    }

    let Document { mut trail } = config::parse(path)?;
    if let Some(trail) = &mut trail {
        trail.resolve_paths(&std::path::absolute(path)?.with_file_name(""));
    }
    Ok(trail)
}

/// Prints the result for one chain of digests. Names are escaped, because anyone who can write to
/// the store can choose them.
fn print(report: &ChainReport) {
    for (name, fault) in &report.faults {
        println!("{}: {fault}", name.escape_debug());
    }
    for name in &report.unsigned {
        println!("{}: not signed yet", name.escape_debug());
    }

    let ChainReport { stream, digests, log_files, period, .. } = report;
    if *digests == 0 && !report.faults.is_empty() {
        return;
    }
    let period = period.as_ref().map(|(start, end)| format!(", from {start} to {end}"));
    let (stream, period) = (stream.escape_debug(), period.unwrap_or_default());
    println!("{stream}: {digests} valid digests and {log_files} valid log files{period}");
}

impl CheckTrail {
    /// Returns the public keys to verify with. For the installation's own trail, it also returns
    /// the newest digests that the database has recorded, which the trail must contain.
    fn references(&self, config_file: &Path) -> Result<(PublicKeys, BTreeMap<String, String>)> {
        if let Some(file) = &self.public_keys {
            let text = casemate_keyfile::read_text(file).exit(Exit::Configuration)?;
            let keys =
                PublicKeys::parse(&text).context(file.display()).exit(Exit::Configuration)?;
            return Ok((keys, BTreeMap::new()));
        }

        let backend = Backend::open_even_if_handed_over(config_file);
        let Backend { database, runtime, .. } =
            &backend.context("without --public-keys, the installation is needed")?;
        runtime.block_on(async {
            database.migrate(&casemate_trail::SCHEMA).await?;
            let mut newest = casemate_trail::newest_digests(database).await?;
            newest.retain(|_, _| self.from.is_none());
            Ok((PublicKeys::load(database).await?, newest))
        })
    }

    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let configured = configured_trail(config_file).exit(Exit::Configuration)?;
        let trail = match self.from.clone() {
            Some(url) => TrailConfig::at(url, configured),
            None => configured.ok_or("name the trail with --from").exit(Exit::Configuration)?,
        };
        trail.check(None).exit(Exit::Configuration)?;

        let ((keys, expected), runtime) = (self.references(config_file)?, Runtime::new()?);
        let selection =
            Selection { account: self.account_id, since: self.since, until: self.until, expected };

        let (mut digests, mut faults) = (0, 0);
        casemate_trail::verify(&trail, &keys, &selection, runtime.handle().clone(), |report| {
            print(&report);
            (digests, faults) = (digests + report.digests, faults + report.faults.len());
        })?;

        match (digests, faults) {
            (0, 0) => Err("there is no digest, so nothing was verified".into()),
            (_, 0) => Ok(()),
            _ => Err(format!("the trail has {faults} faults").into()),
        }
    }
}
