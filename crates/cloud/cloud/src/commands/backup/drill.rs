//! `backup drill`, `backup record-drill` and `backup remove-drill`. A drill restores the backup
//! into a temporary installation, to prove that a real restore would work.

use std::path::{Path, PathBuf};

use casemate_installation::Backend;
use casemate_installation::backup::drills;
use casemate_installation::error::Result;
use casemate_restore::{drill, scratch};
use casemate_restore_rules::Operation;
use ipnet::Ipv4Net;

use crate::commands::arguments::SourceArguments;
use crate::commands::outcome::Output;

#[derive(clap::Args)]
pub(crate) struct Drill {
    #[command(flatten)]
    source: SourceArguments,
    /// Where to create the scratch installation [default: the temporary directory]
    #[arg(long, value_name = "DIRECTORY")]
    scratch: Option<PathBuf>,
    /// Unused loopback addresses for the scratch HSMs
    #[arg(long, value_name = "CIDR", default_value = "127.255.128.0/17")]
    network: Ipv4Net,
    #[command(flatten)]
    pub(in crate::commands) output: Output,
}

impl Drill {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let source = self.source.unlock()?;
        let parent = self.scratch.unwrap_or_else(std::env::temp_dir);
        self.output.run(config_file, Operation::Drill, |report| {
            drill::run(config_file, &source, (&parent, self.network.trunc()), report)
        })
    }
}

#[derive(clap::Args)]
pub(crate) struct RecordDrill {
    /// Those of the recovery keys, as the drill printed them
    #[arg(required = true)]
    fingerprints: Vec<String>,
}

impl RecordDrill {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Backend::load_config(config_file)?;
        drills::current_among(&config, &self.fingerprints)?
            .ok_or("that drill used another recovery key than this installation's current one")?;
        drills::record_drill(&config, &Ok(self.fingerprints))?;
        println!("The drill is recorded.");
        Ok(())
    }
}

#[derive(clap::Args)]
pub(crate) struct RemoveDrill {
    /// The directory that the drill printed, or a merge's in `hsms.directory`
    directory: PathBuf,
    #[arg(long, hide = true)]
    interrupted: bool,
}

impl RemoveDrill {
    pub(super) fn run(self) -> Result<()> {
        scratch::remove(&self.directory)?;
        if self.interrupted { Err("the command was interrupted".into()) } else { Ok(()) }
    }
}
