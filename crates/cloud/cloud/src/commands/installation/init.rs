//! `installation init`: creates a new installation's credentials, recovery key and first service
//! cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use casemate_backup::{Store, StoreConfig};
use casemate_control_plane::{Creation, CredentialsFile};
use casemate_database::Database;
use casemate_installation::config::{Config, DriverKind};
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::recovery_key::{STANDARD_STREAM, in_store};
use casemate_installation::{Backend, START_TIMEOUT, new_installation};
use tokio::runtime::Runtime;

use crate::commands::arguments::NewKeyArguments;
use crate::first_start;
use crate::server::listener::Listener;
use crate::server::tls;
use crate::shell::Shell;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);

const EVENTS_STAY: &str = "Every call's event stays in the backup store indefinitely, and no quota limits \
    them. To bound that, set `event_log.store_days`.";

#[derive(clap::Args)]
pub(crate) struct Init {
    /// Where to write the recovery key, or - for standard output
    #[arg(long, value_name = "FILE", default_value = "recovery.key", conflicts_with = "recipient")]
    recovery_key: PathBuf,
    #[command(flatten)]
    key: NewKeyArguments,
    /// Create KMS's clusters in FIPS mode, which cannot be changed later
    #[arg(long)]
    fips: bool,
    /// Create an installation whose keys do not matter, which needs no sealed host and no backup store
    #[arg(long)]
    trial: bool,
}

impl Init {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        if !CredentialsFile::exists(&config.hsms) {
            self.check(&config)?;
        }

        let options = self.key.options();
        let creation = Creation { fips_mode: self.fips, is_trial: self.trial };
        self.say(&match self.prints_key() {
            true => options.init_to_standard_output(&config.hsms, creation)?,
            false => options.init(&config.hsms, &self.recovery_key, creation)?,
        });
        config.backup.iter().for_each(in_store::warn);

        let shell = Shell::of(config_file);
        if config.driver == DriverKind::Pool {
            tls::acceptor(&config).context("cannot set up the API's certificate")?;
            for address in config.pool()?.hosts.iter().map(|host| host.address) {
                let advice = format!(
                    "Give {address} the output of `casemate-cloud pool host-config {address}`."
                );
                self.say(&shell.complete(&advice));
            }
            self.say("The first front end then creates the service cluster.");
        } else {
            let is_for_unit = shell.has_unit && config.driver != DriverKind::Kubernetes;
            let start = match is_for_unit {
                true => "`systemctl enable --now casemate-cloud`",
                false => "`casemate-cloud serve`",
            };
            Self::create_service_cluster(config_file, is_for_unit)
                .context(format!("the service cluster is not ready; fix this and run {start}"))?;
            let next = format!("The service cluster is ready. Start the front end with {start}.");
            self.say(&shell.complete(&next));
        }

        if config.backup.is_some() && config.event_log.ship && config.event_log.store_days.is_none()
        {
            self.say(EVENTS_STAY);
        }
        if config.tls.certificate.is_none() {
            self.say(&format!("Clients must trust {}.", tls::generated_ca(&config).display()));
        }
        Ok(())
    }

    /// Finds the mistakes that could not be undone once the installation has keys.
    fn check(&self, config: &Config) -> Result<()> {
        tls::check_names(config)
            .context("nothing was created: `tls.names`")
            .exit(Exit::Configuration)?;
        if config.sqlite_file().is_none() {
            let checked =
                config.prepare_database_url().and_then(|it| Ok(Database::check_url(&it)?));
            checked.context("nothing was created").exit(Exit::Configuration)?;
        }
        if self.key.options().is_generated() {
            in_store::check_outside(config.backup.as_ref(), &self.recovery_key)?;
        }

        // An operator whose store has a lost installation needs to hear of the restore first.
        config.backup.as_ref().map(|store| self.check_unclaimed(store)).transpose()?;
        if self.trial { Ok(()) } else { new_installation::check_init(config) }
    }

    fn prints_key(&self) -> bool {
        self.recovery_key == Path::new(STANDARD_STREAM)
    }

    /// Keeps the line off standard output if that has the recovery key.
    fn say(&self, line: &str) {
        if self.prints_key() { casemate_log::say(line) } else { println!("{line}") }
    }

    /// Fails if another installation uses the backup store. Only a trial may begin with a store that
    /// does not work yet.
    fn check_unclaimed(&self, store: &StoreConfig) -> Result<()> {
        let fault = match is_claimed(store) {
            Ok(false) => return Ok(()),
            Ok(true) => "the backup store has another installation: to bring that one back, run \
                         `casemate-cloud restore all`; for a new one, choose another `backup.url`"
                .into(),
            Err(error) if self.trial => {
                self.say(&format!(
                    "Warning: the backup store may have another installation: {error}."
                ));
                return Ok(());
            }
            Err(error) => format!("the backup store in `backup.url` cannot be read: {error}"),
        };
        Err(Exit::Configuration.because(format!("nothing was created, because {fault}")))
    }

    fn create_service_cluster(config_file: &Path, is_for_unit: bool) -> Result<()> {
        let backend = Backend::open(config_file)?;
        // Holding the listen address keeps a front end from starting while this reconciler runs.
        let _addresses = Listener::bind_all(&backend)?;
        if is_for_unit {
            first_start::request_restart(&backend)?;
        }

        let reconciler = backend.start_reconciler()?;
        let ready = backend.installation.service_access.wait_until_ready(START_TIMEOUT);
        reconciler.stop();
        Ok(ready?)
    }
}

fn is_claimed(store: &StoreConfig) -> Result<bool> {
    let (store, runtime) = (Store::open(store)?, Runtime::new()?);
    let answer =
        runtime.block_on(async { tokio::time::timeout(STORE_TIMEOUT, store.is_claimed()).await });
    // An ordinary shutdown of the runtime would wait for a network file system that hangs.
    runtime.shutdown_background();
    Ok(answer.map_err(|_elapsed| "it does not answer")??)
}
