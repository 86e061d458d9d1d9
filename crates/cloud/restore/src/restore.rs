//! `restore all`, `restore database` and `restore copy`, which rebuild an installation from the
//! backup store.
//!
//! The database's import stays unfinished until the clusters are back. No front end opens such a
//! database, and the same command continues after an interruption.

use std::path::Path;

use casemate_installation::backup::store_config;
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::report::Report;
use casemate_restore_rules::Ending;
use casemate_restore_rules::restore::Scope;
use casemate_restore_rules::steps::Mode;

use crate::source::Source;
use crate::steps::Job;

/// What `restore all`, `restore database` or `restore copy` was asked to do.
pub struct Request<'a> {
    /// The path of `cloud.toml`.
    pub config: &'a Path,
    /// The store, its recovery keys and the restore point.
    pub source: &'a Source,
    /// Which of the three commands runs.
    pub scope: Scope,
    /// `--catch-up`: the operator trusts records from before a rotation of the credentials.
    pub is_behind: bool,
    /// Receives the lines of the command's output.
    pub report: &'a Report,
}

impl Request<'_> {
    /// Restores the installation, or continues an interrupted restore.
    pub fn run(&self) -> Result<()> {
        self.report.failure_means(Ending::Refused);
        let config = Config::load(self.config)?;

        // A staging copy's `Config` hides `[backup]`, so that table is read separately.
        let store = store_config::load(self.config)?;

        let job = Job {
            mode: Mode::Restore(self.scope),
            store: store.as_ref(),
            source: self.source,
            is_behind: self.is_behind,
            production: None,
            report: self.report,
        };
        job.run(config)
    }
}
