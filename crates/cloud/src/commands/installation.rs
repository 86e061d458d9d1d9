//! `init`, `rotate-ca` and `stop-hsms`.

use std::path::{Path, PathBuf};

use casemate_control_plane::{Installation, driver};

use super::ConfigFile;
use crate::backend::{Backend, START_TIMEOUT};
use crate::backup::recovery_key;
use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Result};
use crate::server::listener::Listener;
use crate::server::tls;

#[derive(clap::Args)]
pub(crate) struct Init {
    #[command(flatten)]
    config: ConfigFile,
    /// Where to write the recovery key
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Create KMS's clusters in FIPS mode, which cannot be changed later
    #[arg(long)]
    fips: bool,
}

impl Init {
    pub(super) fn run(self) -> Result<()> {
        let config = Config::load(&self.config.path)?;
        recovery_key::init(&config.hsms, &self.recovery_key, self.fips)?;
        println!("Wrote the recovery key to {}. Move it offline.", self.recovery_key.display());
        if config.driver == DriverKind::Pool {
            tls::acceptor(&config).context("cannot set up the API's certificate")?;
            println!(
                "Give each host its `pool host-config`. `serve` then creates the service cluster."
            );
        } else {
            self.create_service_cluster().context(
                "the service cluster is not ready; fix this and run `casemate-cloud serve`",
            )?;
            println!("The service cluster is ready.");
        }
        if config.tls.certificate.is_none() {
            println!("Clients must trust {}.", tls::generated_ca(&config).display());
        }
        Ok(())
    }

    fn create_service_cluster(&self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        let _addresses = Listener::bind_all(&backend)?;
        let reconciler = backend.start_reconciler()?;
        let ready = backend.installation.wait_until_ready(START_TIMEOUT);
        reconciler.stop();
        Ok(ready?)
    }
}

pub(super) fn rotate_ca(config: &Path) -> Result<()> {
    Installation::rotate_authority(&Config::load(config)?.hsms)?;
    println!("The installation CA has a new key.");
    Ok(())
}

pub(super) fn stop_hsms(config: &Path) -> Result<()> {
    Ok(driver::stop_all(&*Backend::open_even_if_handed_over(config)?.driver)?)
}
