//! `installation`: the commands that create, seal, upgrade, hand over and stop an installation.

mod accept_risk;
mod create_credentials;
mod finish_upgrade;
mod hand_over;
mod init;
mod seal;
mod stop_hsms;
mod unseal;

use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_monitor::{peers, standbys};

use super::arguments::Configured;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Create the installation CA and the first service cluster
    Init(init::Init),
    /// Write the secrets of a new installation on Kubernetes; `serve` then creates the rest
    CreateCredentials(create_credentials::CreateCredentials),
    /// Keep this host's secrets off its disk; without an option, seal those that are in plaintext again
    Seal(seal::SealHost),
    /// Unlock this host after a boot, with its passphrase or the recovery key
    Unseal(unseal::Unseal),
    /// End the finding about an export of the credentials or a former passphrase on this host
    AcceptRisk(accept_risk::AcceptRisk),
    /// Raise the feature level now instead of a day after an upgrade, which rules out a rollback
    FinishUpgrade,
    /// End all writes and prove that the store has them, ahead of a move; stop the front ends first
    HandOver(hand_over::HandOver),
    /// Stop all HSMs and keep their data; stop the front ends first
    StopHsms,
    /// Stop expecting the database's standbys and the front ends that are missing
    ForgetStandbys,
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config_file = &self.config.path;
        match self.action {
            Action::Init(init) => init.run(config_file),
            Action::CreateCredentials(create) => create.run(),
            Action::Seal(seal) => seal.run(config_file),
            Action::Unseal(unseal) => unseal.run(config_file),
            Action::AcceptRisk(accept) => accept.run(config_file),
            Action::FinishUpgrade => finish_upgrade::run(config_file),
            Action::HandOver(hand_over) => hand_over.run(config_file),
            Action::StopHsms => stop_hsms::run(config_file),
            Action::ForgetStandbys => {
                let backend = Backend::open(config_file)?;
                backend.runtime.block_on(standbys::forget(&backend.database))?;
                backend.runtime.block_on(peers::forget(&backend.database))?;
                println!("Only the standbys that replicate now are expected.");
                println!("Only the front ends that run now are expected.");
                Ok(())
            }
        }
    }
}
