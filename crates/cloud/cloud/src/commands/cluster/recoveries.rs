//! `cluster recoveries`: lists the clusters that were restored from a copy and may have lost
//! writes, and lets the operator acknowledge that.

use std::path::Path;

use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_restore_rules::Operation;

use crate::commands::outcome;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Show the copy from which each cluster was last restored, and what it is known to lack
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End the findings of `status` about them
    Acknowledge,
}

impl Action {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let backend = Backend::open(config_file)?;
        let installation = &backend.installation;
        let report = outcome::printer(config_file, Operation::Recover);
        match self {
            Self::List { json: true } => {
                println!("{:#}", serde_json::json!(installation.histories.recoveries()?));
            }
            Self::List { json: false } => {
                installation.histories.recoveries()?.iter().for_each(|it| report.recovered(it));
            }
            Self::Acknowledge => {
                installation
                    .histories
                    .acknowledge_recoveries()?
                    .iter()
                    .for_each(|it| report.recovered(it));
            }
        }
        Ok(())
    }
}
