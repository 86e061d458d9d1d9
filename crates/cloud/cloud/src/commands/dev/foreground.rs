//! `dev run`: the server and its HSMs for the life of one process.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;

use casemate_control_plane::driver;

use super::directory::{Directory, Options};
use super::seed::Seed;
use crate::error::{Context as _, Exit, Result};
use crate::files;
use crate::front_end::{self, Transport};

const SERVICE_HSMS: u8 = 1;

#[derive(clap::Args)]
pub(super) struct Run {
    /// The address and port to serve on; it is kept for later runs [default: 127.M.1.1:8443]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Serve without TLS
    #[arg(long)]
    http: bool,
    /// A TOML file of KMS keys with fixed ids, aliases and material
    #[arg(long, value_name = "FILE")]
    seed: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

impl Run {
    pub(super) fn run(self, directory: &Directory) -> Result<()> {
        let seed = self.seed.as_deref().map(Seed::read).transpose().exit(Exit::Configuration)?;
        directory.check_network(&self.options)?;
        directory.mark()?;
        let _pid_file = files::hold_pid_file(&directory.pid_file)?;
        let config = directory.prepare(&self.options, SERVICE_HSMS, self.listen)?;
        let transport = if self.http { Transport::Plain } else { Transport::Tls };
        front_end::run(
            config,
            transport,
            |backend, services| {
                let key = directory.provide_account(backend, &self.options)?;
                if let Some(seed) = &seed {
                    backend.runtime.block_on(seed.plant(backend, services, &key.id))?;
                }
                let ready = directory.publish(backend, &key, transport)?;
                // The server keeps running if nobody reads this.
                writeln!(std::io::stdout(), "{ready}").unwrap_or_default();
                Ok(())
            },
            |backend| Ok(driver::stop_all(&*backend.driver)?),
        )
    }
}
