//! `backup`: the commands that test, export and extract backups, and that manage the backup store.

mod drill;
mod export;
mod relocation;

use std::path::{Path, PathBuf};

use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_installation::recovery_key;
use casemate_monitor::restorable;
use casemate_restore::extract;
use casemate_restore::extract::Part;
use casemate_restore_rules::Operation;

use super::arguments::{Configured, SourceArguments};
use super::outcome;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Prove that the backup store restores, without touching the installation
    Drill(drill::Drill),
    /// Tell `status` of a drill that has passed on another machine
    RecordDrill(drill::RecordDrill),
    /// Destroy the HSMs and files of a drill or a merge that was killed
    RemoveDrill(drill::RemoveDrill),
    /// Back up all running clusters into files; dump the database first
    Export(export::Export),
    /// Write the store's copy of the credentials and certificates into a directory
    ExtractCredentials(Extract),
    /// Write the store's copy of each cluster into a directory, as backup files
    ExtractClusters(Extract),
    /// Print the fingerprint that a restore's --signer takes
    Signer,
    /// Start a new generation, with full backups, as the store's only writer
    Claim,
    /// Make a store name its successor, so that no rollback or restore takes it for the current one
    Move(relocation::Move),
    /// End the finding of `status` about older backups that the store has lost
    AcknowledgeLoss,
}

#[derive(clap::Args)]
pub(crate) struct Extract {
    /// A new directory
    directory: PathBuf,
    #[command(flatten)]
    source: SourceArguments,
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config_file = &self.config.path;
        match self.action {
            Action::Drill(drill) => drill.run(config_file),
            Action::RecordDrill(record) => record.run(config_file),
            Action::RemoveDrill(remove) => remove.run(),
            Action::Export(export) => export.run(config_file),
            Action::ExtractCredentials(extract) => extract.run(config_file, Part::Credentials),
            Action::ExtractClusters(extract) => extract.run(config_file, Part::Clusters),
            Action::Signer => {
                let config = Backend::load_config(config_file)?;
                println!("{}", recovery_key::identity(&config.hsms)?.signer());
                Ok(())
            }
            Action::Claim => claim(config_file),
            Action::Move(relocation) => relocation.run(config_file),
            Action::AcknowledgeLoss => acknowledge_loss(config_file),
        }
    }
}

impl Extract {
    fn run(self, config_file: &Path, part: Part) -> Result<()> {
        let source = self.source.unlock()?;
        outcome::run(config_file, Operation::Extract, |report| {
            extract::run(config_file, &source, (part, &self.directory), report)
        })
    }
}

fn acknowledge_loss(config_file: &Path) -> Result<()> {
    let Backend { runtime, database, .. } = &Backend::open(config_file)?;
    match runtime.block_on(restorable::acknowledge_loss(database))? {
        true => println!("The loss of older backups is acknowledged."),
        false => println!("No loss of backups is known."),
    }
    Ok(())
}

fn claim(config_file: &Path) -> Result<()> {
    if Backend::load_config(config_file)?.backup.is_none() {
        return Err("there is no `[backup]` table".into());
    }

    let Backend { runtime, database, .. } = &Backend::open(config_file)?;
    runtime.block_on(casemate_backup::claim_new_generation(database))?;
    println!("A running front end starts the new generation within 10 seconds.");
    Ok(())
}
