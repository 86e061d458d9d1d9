//! `backup-store`.

use super::arguments::Configured;
use crate::backend::Backend;
use crate::backup::recovery_key;
use crate::error::Result;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Print the fingerprint that `restore --signer` takes
    Signer,
    /// Start a new generation, with full backups, as the store's only writer
    Claim,
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let config = Backend::load_config(&self.config.path)?;
        match self.action {
            Action::Signer => println!("{}", recovery_key::identity(&config.hsms)?.signer()),
            Action::Claim if config.backup.is_none() => {
                return Err("there is no `[backup]` table".into());
            }
            Action::Claim => {
                let Backend { runtime, database, .. } = &Backend::open(&self.config.path)?;
                runtime.block_on(casemate_backup::claim_new_generation(database))?;
                println!("A running front end starts the new generation within 10 seconds.");
            }
        }
        Ok(())
    }
}
