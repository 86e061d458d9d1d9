//! The directory of a local cloud, and its one account.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use casemate_console::Sessions;
use casemate_control_plane::{Installation, network, quoted};
use casemate_crypto::Secret;
use casemate_iam::{Credentials, Origin};
use casemate_local::{default_network, ensure_no_leftovers};

use super::environment::{self, AccessKey};
use super::{ACCOUNT, REGION};
use crate::backend::Backend;
use crate::backup::new_key::KeyOptions;
use crate::config::{Config, DEV_MARKER};
use crate::error::{Context as _, Exit, Result};
use crate::files;
use crate::front_end::Transport;
use crate::server::tls;

/// Marks a directory that `dev` created, so that `dev wipe` deletes no other.

#[derive(clap::Args)]
pub(super) struct Options {
    /// A new cloud uses the addresses 127.M.x.x [default: $CASEMATE_NETWORK, or 0]
    #[arg(long, value_name = "M")]
    network: Option<u8>,
    /// The root user's access key id [default: random]
    #[arg(long, value_name = "ID", requires = "secret_access_key", value_parser = parse_key_id)]
    access_key_id: Option<String>,
    /// The root user's secret access key [default: random]
    #[arg(long, value_name = "KEY", requires = "access_key_id")]
    secret_access_key: Option<String>,
}

fn parse_key_id(id: &str) -> Result<String> {
    let valid = id.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    if !valid || !(1..=128).contains(&id.len()) {
        return Err("an access key id has 1 to 128 letters, digits, _ and -".into());
    }
    Ok(id.into())
}

/// Runs before the address is stored, so that the command can be repeated with another one.
fn ensure_free(listen: SocketAddr) -> Result<()> {
    match TcpListener::bind(listen) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(Exit::InUse.because(format!(
            "{listen} is in use, perhaps by another local cloud: choose another --network"
        ))),
        Err(error) => Err(format!("cannot listen on {listen}: {error}").into()),
    }
}

pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) config_file: PathBuf,
    pub(super) pid_file: PathBuf,
    pub(super) env_file: PathBuf,
}

impl Directory {
    /// Refuses a directory that holds anything else. A new volume may hold `lost+found`.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path)?;
        let [config_file, pid_file, env_file] =
            ["cloud.toml", "pid", "env"].map(|it| path.join(it));
        let directory = Self { path, config_file, pid_file, env_file };
        if !directory.exists() {
            ensure_no_leftovers(&directory.path)?;
        }
        let mut entries = fs::read_dir(&directory.path).into_iter().flatten().flatten();
        if !directory.exists() && entries.any(|entry| entry.file_name() != "lost+found") {
            let shown = directory.path.display();
            return Err(format!(
                "{shown} is not empty and was not created by `casemate-cloud dev up`"
            )
            .into());
        }
        Ok(directory)
    }

    pub(super) fn exists(&self) -> bool {
        self.path.join(DEV_MARKER).exists()
    }

    pub(super) fn mark(&self) -> Result<()> {
        files::append(&self.path.join(DEV_MARKER), files::PUBLIC).map(drop)
    }

    pub(super) fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.path).context(self.path.display())
    }

    /// An existing cloud cannot move, because its HSMs have their addresses.
    pub(super) fn check_network(&self, options: &Options) -> Result<()> {
        let Some(wanted) = options.network.filter(|_| self.config_file.exists()) else {
            return Ok(());
        };
        let network = Config::load(&self.config_file)?.hsms.network;
        if network.addr().octets()[..2] == [127, wanted] {
            return Ok(());
        }
        Err(Exit::Configuration.because(format!(
            "the local cloud in {} uses {network}: start it without --network, delete it and its \
             keys with `casemate-cloud dev wipe --dir {}`, or create another with --dir",
            self.path.display(),
            quoted(&self.path.to_string_lossy())
        )))
    }

    /// Creates what is missing. No server may be running.
    pub(super) fn prepare(
        &self,
        options: &Options,
        service_hsms: u8,
        listen: Option<SocketAddr>,
    ) -> Result<Config> {
        if !self.config_file.exists() {
            let network = options.network.map_or_else(default_network, Ok);
            let network = network.exit(Exit::Configuration)?;
            ensure_free(listen.unwrap_or_else(|| ([127, network, 1, 1], 8443).into()))?;
            let text = format!(
                include_str!("cloud.toml.in"),
                network = network,
                service_hsms = service_hsms
            );
            files::write(&self.config_file, files::PRIVATE, &text)?;
        }
        if let Some(listen) = listen {
            self.set_listen(listen)?;
        }
        let config = Config::load(&self.config_file)?;
        if !Installation::exists(&config.hsms) {
            KeyOptions::default().init(&config.hsms, &self.path.join("recovery.key"), false)?;
        }
        tls::generate_if_names_are_missing(&config)?;
        Ok(config)
    }

    /// The address goes into the file, so that other commands find the server.
    fn set_listen(&self, listen: SocketAddr) -> Result<()> {
        let text = casemate_keyfile::read_text(&self.config_file)?;
        let is_listen = |line: &&str| line.split('=').next().map(str::trim) == Some("listen");
        let missing = || Exit::Configuration.because("cloud.toml has no `listen` line");
        let line = text.lines().find(is_listen).ok_or_else(missing)?;
        let others = text.lines().map(|other| match other == line {
            true => format!("listen = \"{listen}\"\n"),
            false => format!("{other}\n"),
        });
        files::write(&self.config_file, files::PRIVATE, &others.collect::<String>())
    }

    /// Creates the account, and sets its root credentials if they are new.
    pub(super) fn provide_account(
        &self,
        backend: &Backend,
        options: &Options,
    ) -> Result<AccessKey> {
        let chosen = options.access_key_id.clone().zip(options.secret_access_key.clone());
        let chosen = chosen.map(|(access_key_id, secret)| Credentials {
            access_key_id,
            secret: Secret::from_vec(secret.into()),
        });
        if let (None, Some(kept)) = (&chosen, AccessKey::read(&self.env_file)?) {
            return Ok(kept);
        }
        let credentials = chosen.unwrap_or_else(Credentials::generate);
        backend.runtime.block_on(create_account(backend, &credentials))?;
        Ok(AccessKey::of(&credentials))
    }

    /// Writes `env`, and returns what to tell the user.
    pub(super) fn publish(
        &self,
        backend: &Backend,
        key: &AccessKey,
        transport: Transport,
    ) -> Result<String> {
        let url = environment::url(&backend.config, transport);
        environment::write(self, &backend.config, key, transport)?;
        Ok(format!(
            "The local cloud is ready at {url}\naccount    {ACCOUNT}\nisolation  {}\nconsole    {url}{}\n\
             To point AWS clients at it:  . {}",
            backend.driver.isolation(),
            backend.runtime.block_on(console_path(backend, key))?,
            quoted(&self.env_file.to_string_lossy()),
        ))
    }
}

async fn create_account(backend: &Backend, credentials: &Credentials) -> Result<()> {
    if backend.iam.accounts().await?.iter().all(|account| account.id != ACCOUNT) {
        let mut transaction = backend.database.begin().await?;
        network::create_default_vpc(&mut transaction, ACCOUNT, REGION).await?;
        transaction.commit().await?;
        return Ok(backend.iam.create_account(ACCOUNT, "development", credentials).await?);
    }
    Ok(backend.iam.set_root_credentials(ACCOUNT, credentials).await?)
}

/// Signs in once as the root user, if the access key is still valid.
async fn console_path(backend: &Backend, key: &AccessKey) -> Result<String> {
    let origin = Origin::new(backend.config.listen.ip(), "", true);
    let Ok(root) = backend.iam.resume(&key.id, &origin).await else {
        return Ok("/console/".into());
    };
    let sessions = Sessions::open(backend.database.clone(), Arc::clone(&backend.iam)).await?;
    Ok(sessions.sign_in_link(&root).await?)
}
