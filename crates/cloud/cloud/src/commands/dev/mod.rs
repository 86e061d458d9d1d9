//! `dev`: an ordinary installation in one directory, with one account.

mod background;
mod directory;
mod environment;
mod foreground;
mod seed;
mod trust_store;

use std::path::PathBuf;

use casemate_control_plane::driver;

use self::directory::Directory;
use crate::error::Result;

const ACCOUNT: &str = "123456789012";
const REGION: &str = "us-east-1";

#[derive(clap::Args)]
pub(crate) struct Dev {
    /// The directory of the local cloud
    #[arg(long, global = true, default_value = ".casemate-cloud")]
    dir: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Create the local cloud, or start it again
    Up(directory::Options),
    /// Run the local cloud in the foreground, for CI and containers
    Run(foreground::Run),
    /// Stop the local cloud and keep its data
    Down,
    /// Stop the local cloud and delete it with all its keys
    Wipe,
}

impl Dev {
    pub(super) const fn is_server(&self) -> bool {
        matches!(self.action, Action::Run(_))
    }

    pub(super) fn run(self) -> Result<()> {
        let directory = Directory::open(&self.dir)?;
        match self.action {
            Action::Up(options) => background::up(&directory, &options)?,
            Action::Run(run) => run.run(&directory)?,
            Action::Down | Action::Wipe if !directory.exists() => {
                println!("There is no local cloud in {}.", directory.path.display());
            }
            Action::Down => {
                background::stop(&directory, driver::stop_all)?;
                println!("The local cloud is stopped.");
            }
            Action::Wipe => {
                background::stop(&directory, driver::destroy_all)?;
                directory.remove()?;
                println!("The local cloud is deleted.");
            }
        }
        Ok(())
    }
}
