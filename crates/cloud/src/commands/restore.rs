//! `restore`.

use std::path::PathBuf;

use casemate_recovery::Operation;
use casemate_recovery::restore::Scope;

use super::{ConfigFile, outcome};
use crate::error::Result;
use crate::recovery::extract::{self, Part};
use crate::recovery::source::Source;
use crate::recovery::{merge, restore};

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Restore {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    source: Source,
    /// Restore only the database and the files, because the HSMs have survived
    #[arg(long, group = "part")]
    keep_hsms: bool,
    /// Make a staging copy, which ships no backup or trail and calls no external key store
    #[arg(long, group = "part")]
    as_copy: bool,
    /// Bring back the records, key material and credentials that a rollback lost; front ends may run
    #[arg(long, group = "part", conflicts_with_all = ["at", "generation", "partial"])]
    pub(super) merge: bool,
    /// Only show what the merge would do
    #[arg(long, requires = "merge", conflicts_with_all = ["keep_hsms", "as_copy", "extract_credentials", "extract_clusters"])]
    dry_run: bool,
    /// The database was rolled back to before `rotate-credentials`: trust its retired MACs
    #[arg(long, conflicts_with_all = ["extract_credentials", "extract_clusters"])]
    catch_up: bool,
    /// Only write the credentials and certificates into this new directory
    #[arg(long, value_name = "DIRECTORY", group = "part")]
    pub(super) extract_credentials: Option<PathBuf>,
    /// Only write a backup file for each cluster into this new directory
    #[arg(long, value_name = "DIRECTORY", group = "part")]
    extract_clusters: Option<PathBuf>,
}

impl Restore {
    pub(super) fn run(self) -> Result<()> {
        let (config, source, is_behind) = (&self.config.path, &self.source, self.catch_up);
        if self.merge {
            let operation = if self.dry_run { Operation::Plan } else { Operation::Merge };
            return outcome::run(operation, |report| {
                merge::Request { config, source, is_behind, is_dry_run: self.dry_run, report }.run()
            });
        }
        let credentials = self.extract_credentials.as_deref().map(|it| (Part::Credentials, it));
        let clusters = self.extract_clusters.as_deref().map(|it| (Part::Clusters, it));
        if let Some(part) = credentials.or(clusters) {
            return outcome::run(Operation::Extract, |report| {
                extract::run(config, source, part, report)
            });
        }
        let scope = match (self.keep_hsms, self.as_copy) {
            (true, _) => Scope::KeepHsms,
            (_, true) => Scope::Copy,
            _ => Scope::Everything,
        };
        outcome::run(Operation::Restore, |report| {
            restore::Request { config, source, scope, is_behind, report }.run()
        })
    }
}
