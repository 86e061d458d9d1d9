//! `serve`: runs a front end. The HSMs keep running when it stops.

use std::path::PathBuf;

use casemate_installation::error::Result;
use casemate_installation::{Backend, files};

use super::arguments::ConfigFile;
use crate::front_end::{self, Transport};

#[derive(clap::Args)]
pub(crate) struct Serve {
    #[command(flatten)]
    config: ConfigFile,
    /// Write the process id to this file and keep it locked
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
}

impl Serve {
    pub(super) fn run(self) -> Result<()> {
        let remedy = "a front end already runs; stop it, or give this one another --pid-file";
        let _pid_file = self.pid_file.map(|it| files::hold_pid_file(&it, remedy)).transpose()?;
        let config = Backend::load_config(&self.config.path)?;
        casemate_seal::host::take_over(&config)?;
        front_end::run(config, Transport::Tls, None, |_, _| Ok(None), |_| Ok(()))
    }
}
