//! `installation init`.

use std::path::{Path, PathBuf};

use crate::backend::{Backend, START_TIMEOUT};
use crate::backup::new_key::KeyOptions;
use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Result};
use crate::server::listener::Listener;
use crate::server::tls;
use crate::shell::Shell;

#[derive(clap::Args)]
pub(crate) struct Init {
    /// Where to write the recovery key
    #[arg(long, value_name = "FILE", default_value = "recovery.key", conflicts_with = "recipient")]
    recovery_key: PathBuf,
    #[command(flatten)]
    key: KeyOptions,
    /// Create KMS's clusters in FIPS mode, which cannot be changed later
    #[arg(long)]
    fips: bool,
}

impl Init {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        println!("{}", self.key.init(&config.hsms, &self.recovery_key, self.fips)?);
        if config.driver == DriverKind::Pool {
            tls::acceptor(&config).context("cannot set up the API's certificate")?;
            let shell = Shell::of(config_file);
            for address in config.pool()?.hosts.iter().map(|host| host.address) {
                let advice = format!(
                    "Give {address} the output of `casemate-cloud pool host-config {address}`."
                );
                println!("{}", shell.complete(&advice));
            }
            println!("The first front end then creates the service cluster.");
        } else {
            Self::create_service_cluster(config_file).context(
                "the service cluster is not ready; fix this and run `casemate-cloud serve`",
            )?;
            println!("The service cluster is ready.");
        }
        if config.tls.certificate.is_none() {
            println!("Clients must trust {}.", tls::generated_ca(&config).display());
        }
        Ok(())
    }

    fn create_service_cluster(config_file: &Path) -> Result<()> {
        let backend = Backend::open(config_file)?;
        let _addresses = Listener::bind_all(&backend)?;
        let reconciler = backend.start_reconciler()?;
        let ready = backend.installation.wait_until_ready(START_TIMEOUT);
        reconciler.stop();
        Ok(ready?)
    }
}
