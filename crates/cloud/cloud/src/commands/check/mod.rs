//! `check`: the commands that verify the keys, the database's records, the policies and the trail,
//! and that search the events.

mod events;
mod keys;
mod policies;
mod records;
mod trail;

use casemate_installation::error::Result;

use super::arguments::Configured;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// List KMS keys that only the database or only a cluster holds
    Keys(keys::CheckKeys),
    /// List the database's records that are not authentic
    Records(records::CheckRecords),
    /// List the parts of tenants' policies that have no effect, and the keys whose policy nobody can change
    Policies,
    /// Check the trail's signatures, and name each changed, missing or inserted file
    Trail(trail::CheckTrail),
    /// Search the recent events of all front ends and accounts, newest first
    Events(events::CheckEvents),
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config_file = &self.config.path;
        match self.action {
            Action::Keys(check) => check.run(config_file),
            Action::Records(check) => check.run(config_file),
            Action::Policies => policies::run(config_file),
            Action::Trail(check) => check.run(config_file),
            Action::Events(check) => check.run(config_file),
        }
    }
}
