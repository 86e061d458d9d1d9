//! `installation hand-over`: prepares a move to other machines. It ends all writes and proves that
//! the backup store has them, so that a restore loses nothing.

use std::path::Path;
use std::time::Duration;

use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_restore::hand_over;
use casemate_restore_rules::Operation;

use crate::commands::outcome;

#[derive(clap::Args)]
pub(crate) struct HandOver {
    /// Let this installation serve again
    #[arg(long)]
    cancel: bool,
    /// Cancel although the store does not answer, or shows a restored installation
    #[arg(long, requires = "cancel")]
    force: bool,
    /// How long each step waits for the store
    #[arg(long, value_name = "SECONDS", default_value_t = 600, conflicts_with = "cancel")]
    timeout: u64,
}

impl HandOver {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let backend = Backend::open_even_if_handed_over(config_file)?;
        outcome::run(config_file, Operation::HandOver, |report| match self.cancel {
            true => hand_over::cancel(&backend, self.force, report),
            false => hand_over::run(&backend, Duration::from_secs(self.timeout), report),
        })
    }
}
