//! `restore`.

use std::path::Path;

use casemate_recovery::Operation;
use casemate_recovery::restore::Scope;

use super::arguments::Configured;
use super::{deletions, outcome};
use crate::backend::Backend;
use crate::error::Result;
use crate::progress::Progress;
use crate::recovery::source::{Origin, Source};
use crate::recovery::{keys, merge, restore};

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Rebuild the whole installation, on an empty machine
    All(Restore),
    /// Restore an empty database and the files, beside HSMs that have survived
    Database(Restore),
    /// Make a staging copy, which ships no backup or trail and calls no external key store
    Copy(Restore),
    /// Bring back the records, key material and credentials that a rollback lost; front ends may run
    Merge(Merge),
    /// Give up the writes that were lost instead of merging them, and resume scheduled deletions
    AcceptLoss,
}

#[derive(clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Source,
    /// The database was rolled back to before `rotate credentials`: trust its retired MACs
    #[arg(long)]
    catch_up: bool,
}

#[derive(clap::Args)]
pub(crate) struct Merge {
    #[command(flatten)]
    origin: Origin,
    /// Only show what the merge would do
    #[arg(long)]
    dry_run: bool,
    /// The database was rolled back to before `rotate credentials`: trust its retired MACs
    #[arg(long)]
    catch_up: bool,
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config = &self.config.path;
        match self.action {
            Action::All(restore) => restore.run(config, Scope::Everything),
            Action::Database(restore) => restore.run(config, Scope::KeepHsms),
            Action::Copy(restore) => restore.run(config, Scope::Copy),
            Action::Merge(merge) => merge.run(config),
            Action::AcceptLoss => accept_loss(config),
        }
    }
}

impl Restore {
    fn run(mut self, config: &Path, scope: Scope) -> Result<()> {
        self.source.origin.keys.ask_if_absent()?;
        let (source, is_behind) = (&self.source, self.catch_up);
        outcome::run(config, Operation::Restore, |report| {
            restore::Request { config, source, scope, is_behind, report }.run()
        })
    }
}

impl Merge {
    fn run(mut self, config: &Path) -> Result<()> {
        self.origin.keys.ask_if_absent()?;
        let (source, is_behind, is_dry_run) =
            (&Source::newest(self.origin), self.catch_up, self.dry_run);
        let operation = if is_dry_run { Operation::Plan } else { Operation::Merge };
        outcome::run(config, operation, |report| {
            merge::Request { config, source, is_behind, is_dry_run, report }.run()
        })
    }
}

fn accept_loss(config: &Path) -> Result<()> {
    let backend = Backend::open(config)?;
    backend.installation.resume_deletions(true)?;
    let found = keys::acknowledge(&backend, &Progress::start())?;
    let examined = found.iter().filter(|it| it.failure.is_none());
    examined.flat_map(keys::differences).for_each(|line| println!("{line}"));
    deletions::print_state(&backend.installation)
}
