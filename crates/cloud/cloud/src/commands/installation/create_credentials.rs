//! `installation create-credentials`: the secrets of an installation that runs elsewhere.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use crate::backup::recovery_key;
use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::files;
use crate::server::tls;

#[derive(clap::Args)]
pub(crate) struct CreateCredentials {
    /// A new directory for the credentials, the API's certificate and the public roots
    #[arg(long, value_name = "DIRECTORY")]
    output: PathBuf,
    /// Where to write the recovery key, outside that directory
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Create KMS's clusters in FIPS mode, which cannot be changed later
    #[arg(long)]
    fips: bool,
    /// A host name or IP address at which clients reach the API; may be repeated
    #[arg(long = "tls-name", value_name = "NAME")]
    tls_names: Vec<String>,
}

impl CreateCredentials {
    pub(super) fn run(self) -> Result<()> {
        let (output, recovery_key) = (self.output.display(), self.recovery_key.display());
        if self.recovery_key.exists() {
            return Err(format!("{recovery_key} exists").into());
        }
        if std::path::absolute(&self.recovery_key)?.starts_with(std::path::absolute(&self.output)?)
        {
            return Err(format!("the recovery key must stay outside {output}").into());
        }
        DirBuilder::new().mode(0o700).create(&self.output).context(&output)?;
        let config = self.write().inspect_err(|_| drop(fs::remove_dir_all(&self.output)))?;
        println!("Wrote the credentials to {output}. Keep a secret copy of them.");
        println!("Wrote the recovery key to {recovery_key}. Move it offline.");
        println!("Clients must trust {}.", tls::generated_ca(&config).display());
        Ok(())
    }

    fn write(&self) -> Result<Config> {
        let names = serde_json::to_string(&self.tls_names)?;
        let text = format!(
            "# For rotating the CA and the credentials.\nlisten = \"127.0.0.1:8443\"\ntls.names = {names}\n\
             hsms = {{ directory = \".\", network = \"127.0.128.0/17\" }}\n"
        );
        let file = self.output.join("cloud.toml");
        files::write(&file, files::PUBLIC, &text)?;
        let config = Config::load(&file)?;
        tls::acceptor(&config).context("cannot create the API's certificate")?;
        recovery_key::init(&config.hsms, &self.recovery_key, self.fips)?;
        Ok(config)
    }
}
