//! `dev`: an ordinary installation in one directory, with one account, served in the background.

use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_console::Sessions;
use casemate_control_plane::{Installation, driver, network};
use casemate_crypto::Secret;
use casemate_iam::{Credentials, Origin};
use nix::sys::signal::{Signal, kill};

use crate::backend::{Backend, START_TIMEOUT};
use crate::backup::recovery_key;
use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::files;
use crate::health::{findings, socket};
use crate::server::tls;

const ACCOUNT: &str = "123456789012";
const REGION: &str = "us-east-1";
const CONFIG: &str = "cloud.toml";
const PID: &str = "pid";
/// Marks a directory that `dev up` created, so that `dev wipe` deletes no other.
const MARKER: &str = "created-by-dev-up";
const POLL: Duration = Duration::from_millis(50);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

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
    Up(Up),
    /// Stop the local cloud and keep its data
    Down,
    /// Stop the local cloud and delete it with all its keys
    Wipe,
}

#[derive(clap::Args)]
struct Up {
    /// A new cloud uses the addresses 127.M.x.x
    #[arg(long, value_name = "M", env = "CASEMATE_NETWORK", default_value_t = 0)]
    network: u8,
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

impl Dev {
    pub(super) fn run(self) -> Result<()> {
        let directory = &std::path::absolute(&self.dir)?;
        let (shown, ours) = (directory.display(), directory.join(MARKER).exists());
        if !ours && fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(format!("{shown} is not empty and was not created by `dev up`").into());
        }
        match self.action {
            Action::Up(up) => up.run(directory)?,
            Action::Down | Action::Wipe if !ours => println!("There is no local cloud in {shown}."),
            Action::Down => {
                stop(directory, driver::stop_all)?;
                println!("The local cloud is stopped.");
            }
            Action::Wipe => {
                stop(directory, driver::destroy_all)?;
                fs::remove_dir_all(directory).context(shown)?;
                println!("The local cloud is deleted.");
            }
        }
        Ok(())
    }
}

impl Up {
    fn run(self, directory: &Path) -> Result<()> {
        let (config_file, env_file) = (directory.join(CONFIG), directory.join("env"));
        files::append(&directory.join(MARKER), files::PUBLIC)?;
        if !config_file.exists() {
            let config = format!(include_str!("dev.toml.in"), network = self.network);
            files::write(&config_file, files::PRIVATE, &config)?;
        }
        let config = Config::load(&config_file)?;
        if !Installation::exists(&config.hsms) {
            recovery_key::init(&config.hsms, &directory.join("recovery.key"))?;
        }
        let backend = Backend::open(&config_file)?;
        let stopped = files::pid_file_holder(&directory.join(PID)).is_none();
        let server = stopped.then(|| spawn_server(directory)).transpose()?;
        wait_until_serving(&backend, server, &directory.join("log"))?;

        let chosen =
            self.access_key_id.zip(self.secret_access_key).map(|(access_key_id, secret)| {
                Credentials { access_key_id, secret: Secret::from_vec(secret.into()) }
            });
        if let Some(credentials) =
            chosen.or_else(|| (!env_file.exists()).then(Credentials::generate))
        {
            backend.runtime.block_on(create_account(&backend, &credentials))?;
            files::write(&env_file, files::PRIVATE, &exports(&config, &config_file, &credentials))?;
        }
        println!("The local cloud is ready at https://{}", config.listen);
        println!("account    {ACCOUNT}");
        println!("isolation  {}", backend.driver.isolation());
        println!("console    https://{}{}", config.listen, console_path(&backend, &env_file)?);
        println!("To point AWS clients at it:  . {}", quoted(&env_file.to_string_lossy()));
        Ok(())
    }
}

/// Signs in once as the root user, if the access key in `env_file` is still valid.
fn console_path(backend: &Backend, env_file: &Path) -> Result<String> {
    let exports = casemate_keyfile::read_text(env_file)?;
    let id = exports.lines().find_map(|line| line.strip_prefix("export AWS_ACCESS_KEY_ID="));
    let origin = Origin::new(backend.config.listen.ip(), "", true);
    backend.runtime.block_on(async {
        let Ok(root) = backend.iam.resume(id.unwrap_or_default(), &origin).await else {
            return Ok("/console/".into());
        };
        let sessions = Sessions::open(backend.database.clone(), Arc::clone(&backend.iam)).await?;
        Ok(sessions.sign_in_link(&root).await?)
    })
}

fn spawn_server(directory: &Path) -> Result<Child> {
    let mut server = Command::new(std::env::current_exe()?);
    server.args(["serve", "--config"]).arg(directory.join(CONFIG));
    server.arg("--pid-file").arg(directory.join(PID)).process_group(0);
    let log = files::append(&directory.join("log"), files::PRIVATE)?;
    Ok(server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?)
}

fn wait_until_serving(backend: &Backend, mut server: Option<Child>, log: &Path) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        if server.as_mut().map(Child::try_wait).transpose()?.flatten().is_some() {
            break;
        }
        if TcpStream::connect(backend.config.listen).is_ok()
            && backend.installation.wait_until_ready(Duration::from_secs(2)).is_ok()
            // A running front end of version 0.3 has no status socket.
            && socket::ask(&backend.config)?.is_none_or(|seen| findings::is_healthy(&findings::of(&seen)))
        {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    let text = fs::read_to_string(log)?;
    let last = text.lines().last().unwrap_or_default();
    Err(format!("the server did not start; {} ends with:\n{last}", log.display()).into())
}

async fn create_account(backend: &Backend, credentials: &Credentials) -> Result<()> {
    if backend.iam.accounts().await?.iter().all(|account| account.id != ACCOUNT) {
        let mut transaction = backend.database.begin().await?;
        network::create_default_vpc(&mut transaction, ACCOUNT, REGION).await?;
        transaction.commit().await?;
        backend.iam.create_account(ACCOUNT, "development").await?;
    }
    Ok(backend.iam.set_root_credentials(ACCOUNT, credentials).await?)
}

/// Quotes text for a POSIX shell if it needs that.
fn quoted(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "+-./:_".contains(c)) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn exports(config: &Config, config_file: &Path, credentials: &Credentials) -> String {
    let variables = [
        ("AWS_ENDPOINT_URL", format!("https://{}", config.listen)),
        ("AWS_ACCESS_KEY_ID", credentials.access_key_id.clone()),
        ("AWS_SECRET_ACCESS_KEY", credentials.expose_secret().into()),
        ("AWS_DEFAULT_REGION", REGION.into()),
        ("AWS_REGION", REGION.into()),
        ("AWS_CA_BUNDLE", tls::generated_ca(config).display().to_string()),
        ("AWS_EC2_METADATA_DISABLED", "true".into()),
        ("CASEMATE_CLOUD_CONFIG", config_file.display().to_string()),
    ];
    let lines = variables.map(|(name, value)| format!("export {name}={}\n", quoted(&value)));
    lines.concat() + "unset AWS_SESSION_TOKEN\n"
}

/// Stops the server, which would restart the HSMs, and then the HSMs.
fn stop(directory: &Path, stop_hsms: fn(&dyn driver::Driver) -> std::io::Result<()>) -> Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while let Some(pid) = files::pid_file_holder(&directory.join(PID)) {
        match kill(pid, if Instant::now() < deadline { Signal::SIGTERM } else { Signal::SIGKILL }) {
            Ok(()) | Err(nix::Error::ESRCH) => std::thread::sleep(POLL),
            Err(error) => return Err(error).context("cannot stop the server"),
        }
    }
    if directory.join("instances").exists() {
        stop_hsms(&*Backend::open(&directory.join(CONFIG))?.driver)?;
    }
    Ok(())
}
