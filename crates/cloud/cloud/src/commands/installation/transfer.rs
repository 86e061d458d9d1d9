//! The options `--export` and `--import` of `installation seal` and `seal-credentials`, which copy
//! the credentials from one sealed host to another.

use std::io::Write as _;
use std::path::Path;

use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_seal::transfer;

#[derive(clap::Args)]
pub(super) struct Transfer {
    /// Only print the credentials in plaintext, for another host's --import
    #[arg(long, group = "mode")]
    pub(super) export: bool,
    /// Take the credentials from standard input
    #[arg(long, group = "mode")]
    pub(super) import: bool,
}

impl Transfer {
    pub(super) const fn is_chosen(&self) -> bool {
        self.export || self.import
    }

    pub(super) fn run(&self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        if self.export {
            return Ok(std::io::stdout().write_all(&transfer::export(&config)?)?);
        }
        transfer::import(&config)?;
        println!("The credentials are sealed.");
        Ok(())
    }
}
