//! `recoveries`.

use casemate_recovery::Operation;

use super::arguments::Configured;
use super::outcome;
use crate::backend::Backend;
use crate::error::Result;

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

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        let installation = &backend.installation;
        let report = outcome::printer(Operation::Recover);
        match self.action {
            Action::List { json: true } => {
                println!("{:#}", serde_json::json!(installation.recoveries()?));
            }
            Action::List { json: false } => {
                installation.recoveries()?.iter().for_each(|it| report.recovered(it));
            }
            Action::Acknowledge => {
                installation.acknowledge_recoveries()?.iter().for_each(|it| report.recovered(it));
            }
        }
        Ok(())
    }
}
