//! `dev run`: runs a local cloud in the foreground. The front end runs in this process, and the
//! HSMs exit with it.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Region, validate};
use casemate_control_plane::{driver, start_up_pause};
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Exit, Result, exit_of};
use casemate_installation::{Backend, files};

use super::account::{self, Account, DEFAULT_REGION};
use super::addresses::Block;
use super::directory::{self, Directory, Options};
use super::reset;
use super::seed::{Seed, Seeder};
use super::start::{self, Start};
use crate::front_end::{self, Transport};
use crate::server::tls;
use crate::services::Services;

const SERVICE_HSMS: u8 = 1;
const CHECK_PAUSE: Duration = Duration::from_millis(100);
/// On an overloaded machine, a call to an HSM that has just started can time out.
const ATTEMPTS: u8 = 4;
/// The stack size of the front end's thread, which is the usual size for a main thread.
const STACK_BYTES: usize = 8 << 20;

#[derive(clap::Args)]
pub(super) struct Run {
    /// The address and port to serve on; it is kept for later runs. Port 0 takes a free one [default: 127.M.1.1:8443]
    #[arg(long, value_name = "ADDRESS", env = "CASEMATE_DEV_LISTEN")]
    listen: Option<SocketAddr>,
    /// Serve without TLS
    #[arg(long)]
    http: bool,
    /// Serve with TLS despite --http, and add these names, separated by commas, to the certificate
    #[arg(long, value_name = "NAMES", env = "CASEMATE_DEV_HTTPS", value_delimiter = ',')]
    https: Vec<String>,
    /// A TOML file of KMS keys with fixed ids, aliases and material
    #[arg(long, value_name = "FILE", env = "CASEMATE_DEV_SEED")]
    seed: Option<PathBuf>,
    /// The id of a new cloud's account [default: 123456789012]
    #[arg(long, value_name = "ID", env = "CASEMATE_DEV_ACCOUNT_ID", value_parser = account::parse_id)]
    account_id: Option<AccountId>,
    /// Serve only these regions, separated by commas; the first replaces us-east-1 as the default
    #[arg(long, value_name = "REGIONS", env = "CASEMATE_DEV_REGIONS", value_delimiter = ',', value_parser = parse_region)]
    regions: Vec<Region>,
    #[command(flatten)]
    options: Options,
}

fn parse_region(name: &str) -> Result<Region> {
    let valid = Some(name.trim()).filter(|it| validate::is_region(it));
    Ok(Region::new(valid.ok_or("a region consists of lower-case letters, digits and hyphens")?))
}

/// Runs an idempotent step up to `ATTEMPTS` times. Only a general failure is retried, and not an
/// error such as an invalid configuration.
fn attempt<T>(what: &str, mut step: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..ATTEMPTS {
        match step() {
            Err(error) if matches!(exit_of(&error), Exit::Failed) => {
                tracing::warn!(%error, "cannot {what} yet");
            }
            result => return result,
        }
    }
    step().context(format!("cannot {what}"))
}

/// Waits until the front end has sent its message on `prepared` and is healthy. Returns that
/// message, or `None` if the front end has ended first.
fn wait_until_healthy(
    start: &Start,
    server: &JoinHandle<Result<()>>,
    prepared: &Receiver<String>,
) -> Result<Option<String>> {
    let message = loop {
        match prepared.recv_timeout(CHECK_PAUSE) {
            Ok(message) => break message,
            Err(RecvTimeoutError::Timeout) => start.check()?,
            Err(RecvTimeoutError::Disconnected) => return Ok(None),
        }
    };

    let began = Instant::now();
    while start::obstacle(start.config()).is_some() {
        if server.is_finished() {
            return Ok(None);
        }
        start.check()?;
        std::thread::sleep(start_up_pause(began.elapsed()));
    }
    Ok(Some(message))
}

impl Run {
    pub(super) fn run(self, directory: &Directory) -> Result<()> {
        let seed = Seed::read(self.seed.as_deref(), self.region(), &self.regions);
        let seed = seed.exit(Exit::Configuration)?;

        directory.check_network(&self.options)?;
        directory.mark()?;
        let remedy = "a local cloud already runs there; use it or stop it, because each local cloud \
                      needs a --dir of its own";
        let _pid_file = files::hold_pid_file(&directory.pid_file, remedy)?;

        let existing = directory.config()?;
        let kept = existing.as_ref().map(|it| it.listen);
        let listen = self.listen.or(kept).map_or_else(|| self.options.default_listen(), Ok)?;
        let socket = directory::bind(listen, "choose another --listen, or port 0")?;
        let block = self.claim_addresses(directory, existing.as_ref())?;

        let mut config = directory.prepare(socket.local_addr()?, block.addresses, SERVICE_HSMS)?;
        config.is_foreground = true;
        config.tls.names.extend(self.tls_names().map(str::to_owned));
        tls::generate_if_names_are_missing(&config)?;
        if !self.regions.is_empty() {
            config.regions.clone_from(&self.regions);
        }

        let (start, directory) = (Start::begin(config.clone()), directory.clone());
        let (sender, prepared) = mpsc::channel();
        let serve = move || {
            front_end::run(
                config,
                self.transport(),
                Some(socket),
                |backend, services| {
                    let seeder = self.prepare(&directory, backend, services, seed, &sender)?;
                    Ok(Some(reset::handler(seeder, backend.database.clone())))
                },
                |backend| Ok(driver::stop_all(&*backend.driver)?),
            )
        };

        // The front end gets its own thread, so that this one can enforce the start's deadline
        // wherever the front end is blocked. An error here ends the process.
        let server = std::thread::Builder::new().name("front-end".into()).stack_size(STACK_BYTES);
        let server = server.spawn(serve)?;
        if let Some(message) = wait_until_healthy(&start, &server, &prepared)? {
            // A write error is ignored, so that the front end keeps running if stdout is closed.
            writeln!(std::io::stdout(), "{message}").unwrap_or_default();
        }
        server.join().unwrap_or_else(|_| Err("the front end panicked".into()))
    }

    fn region(&self) -> &Region {
        self.regions.first().unwrap_or(&DEFAULT_REGION)
    }

    fn tls_names(&self) -> impl Iterator<Item = &str> {
        self.https.iter().map(|it| it.trim()).filter(|it| !it.is_empty())
    }

    fn transport(&self) -> Transport {
        if self.http && self.tls_names().next().is_none() {
            Transport::Plain
        } else {
            Transport::Tls
        }
    }

    fn claim_addresses(&self, directory: &Directory, existing: Option<&Config>) -> Result<Block> {
        let Some(addresses) = existing.map(|it| it.hsms.network) else {
            return Block::choose(self.options.named_network()?);
        };
        Block::claim(addresses)?.ok_or_else(|| {
            Exit::InUse.because(format!(
                "another local cloud runs its HSMs in {addresses}, which the one in {} needs: \
                 stop it first",
                directory.path.display()
            ))
        })
    }

    /// Creates the account and the seeded keys, writes the `env` script, and sends the message for
    /// the user on `prepared`.
    fn prepare(
        &self,
        directory: &Directory,
        backend: &Backend,
        services: &Services,
        seed: Seed,
        prepared: &Sender<String>,
    ) -> Result<Seeder> {
        let id = self.account_id.as_ref();
        let provide = || Account::provide(directory, backend, &self.options, id, self.region());
        let account = attempt("set up the account", || backend.runtime.block_on(provide()))?;
        let seeder = Seeder::new(seed, account, backend, services);
        attempt("seed the keys", || backend.runtime.block_on(seeder.create_keys()))?;
        prepared.send(directory.publish(backend, &seeder.account, self.transport())?)?;
        Ok(seeder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_repeated_unless_its_input_is_at_fault() {
        let calls_of = |exit: fn() -> Exit, failures| {
            let mut calls = 0;
            let result = attempt("step", || {
                calls += 1;
                if calls > failures { Ok(()) } else { Err(exit().because("no")) }
            });
            (calls, result.is_ok())
        };
        assert_eq!(calls_of(|| Exit::Failed, 1), (2, true));
        assert_eq!(calls_of(|| Exit::Failed, 9), (ATTEMPTS, false));
        assert_eq!(calls_of(|| Exit::Configuration, 1), (1, false));
    }
}
