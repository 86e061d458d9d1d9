//! `cluster`: the commands that list, administer, recover and adopt HSM clusters.

mod admin;
mod adopt;
mod list;
mod recover;
mod recoveries;
mod restart_hsm;

use std::process::ExitCode;

use casemate_installation::error::Result;

use super::arguments::Configured;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// List each cluster's HSMs, with their ids in the API, in the cluster and in the logs
    List(list::List),
    /// Run `casemate` as a service cluster's admin, and record the command
    Admin(admin::Admin),
    /// Rebuild a cluster that has lost its majority; stop the front ends first
    Recover(recover::Recover),
    /// List or acknowledge the restores of clusters that may have lost writes
    #[command(subcommand)]
    Recoveries(recoveries::Action),
    /// List or adopt the daemons that the database does not know, or accept a cluster's changes
    Adopt(adopt::Adopt),
    /// Restart one HSM with its data, which ends its error state
    RestartHsm(restart_hsm::RestartHsm),
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<ExitCode> {
        let config_file = &self.config.path;
        match self.action {
            Action::List(list) => list.run(config_file),
            Action::Admin(admin) => return admin.run(config_file),
            Action::Recover(recover) => recover.run(config_file),
            Action::Recoveries(action) => action.run(config_file),
            Action::Adopt(adopt) => adopt.run(config_file),
            Action::RestartHsm(restart) => restart.run(config_file),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}
