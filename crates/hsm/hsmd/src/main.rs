//! `casemate-hsmd`: the daemon of one HSM.
//!
//! ```text
//! configuration ─▶ log ─▶ self-tests ─▶ secrets ─▶ module (hsm) ─▶ cluster ─▶ hardening ─▶ server (workers, pool)
//! ```
//!
//! One process is one HSM: no HTTP, no SQL, no shell, and no plaintext key material outside its memory. `USAGE` lists
//! the exit codes.
#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

mod approved_tls;
mod attester;
mod client_certificates;
mod clock;
mod configuration;
mod hardening;
mod hints;
mod isolation;
mod key_stretching;
mod last_writes;
mod log;
mod memory_lock;
mod module;
mod notify;
mod passphrases;
mod peers;
mod probe;
mod provider_port;
mod recovery_copy;
mod reseal;
mod resolver;
mod restore;
mod sandboxing;
mod sealing_provider;
mod seccomp;
mod self_tests;
mod server;
mod source_filter;
mod standby;
mod start;
mod tls;
mod tpm;
mod witness;
mod zeroize;

use casemate_log::{FlushAtExit, say};
use configuration::Configuration;
use probe::Probe;
use provider_port::PoolKey;
use start::StartError;

#[global_allocator]
static ALLOCATOR: casemate_crypto::wipe::Allocator = casemate_crypto::wipe::Allocator;

const USAGE: &str = "\
usage: casemate-hsmd [--config FILE] [--witness] [--probe live|ready] [--reseal]

Runs one Casemate HSM, or a witness.

Options:
      --config FILE  Configuration file [default: /etc/casemate/hsmd.toml]
      --witness      Run as a witness, which votes but holds no keys
      --probe KIND   Ask the running daemon at `probe_socket`; exit with 0 if it is live or ready
      --reseal       Move the secrets from `previous_sealing` to `sealing`, check them, and exit
      --pool-key FILE         Give keys only to the hosts that have this pool key
      --pool-key-pipe FILE    Create this named pipe, and take the next pool key from it
      --pool-recipients FILE  The fingerprints of the keys that may become recipients of backups
  -h, --help         Print help
      --version      Print version

Exit codes: 0 stopped, 1 failed, 2 invalid configuration, 3 corrupt data or fenced,
4 data directory in use, 5 data written by a newer version";

/// The parsed command line.
enum Command {
    /// The configuration file, and whether `--witness` was given.
    Serve(PathBuf, bool, PoolFiles),
    Probe(PathBuf, bool, Probe),
    Reseal(PathBuf, bool),
    /// The daemon's own child process, with the user to switch to.
    Resolver(Option<String>),
    Version,
    Help,
    /// What is wrong with the arguments.
    Invalid(String),
}

/// The files of `--pool-key`, `--pool-key-pipe` and `--pool-recipients`.
#[derive(Default)]
struct PoolFiles {
    key: Option<PathBuf>,
    pipe: Option<PathBuf>,
    recipients: Option<PathBuf>,
}

fn parse_arguments() -> Command {
    let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        return Command::Help;
    }
    let all = arguments.len();
    arguments.retain(|argument| argument != "--witness");
    let witness = arguments.len() != all;
    let others = arguments.len();
    arguments.retain(|argument| argument != "--reseal");
    let reseal = arguments.len() != others;
    let (mut path, mut probe) = (None, None);
    let mut pool = PoolFiles::default();
    for option in arguments.chunks(2) {
        match (option[0].to_str(), option.get(1)) {
            (Some("--config"), Some(file)) if path.is_none() => path = Some(PathBuf::from(file)),
            (Some("--probe"), Some(kind)) if kind == "live" => probe = Some(Probe::Live),
            (Some("--probe"), Some(kind)) if kind == "ready" => probe = Some(Probe::Ready),
            (Some("--pool-key"), Some(file)) => pool.key = Some(file.into()),
            (Some("--pool-key-pipe"), Some(file)) => pool.pipe = Some(file.into()),
            (Some("--pool-recipients"), Some(file)) => pool.recipients = Some(file.into()),
            (Some("--version"), None) if all == 1 => return Command::Version,
            (Some(resolver::child::FLAG), user) => {
                return Command::Resolver(user.map(|name| name.to_string_lossy().into_owned()));
            }
            (Some("--config"), _) => return Command::Invalid("--config takes one file".into()),
            (Some("--probe"), _) => return Command::Invalid("--probe takes live or ready".into()),
            (Some(word), _) if word.starts_with("--config=") => {
                return Command::Invalid("write --config FILE, with a space".into());
            }
            _ => return Command::Invalid(format!("unexpected argument '{}'", option[0].display())),
        }
    }
    let path = path.unwrap_or_else(|| PathBuf::from("/etc/casemate/hsmd.toml"));
    match probe {
        Some(_) if reseal => Command::Invalid("--probe cannot be used with --reseal".into()),
        None if reseal => Command::Reseal(path, witness),
        Some(probe) => Command::Probe(path, witness, probe),
        None if pool.key.is_none() && (pool.pipe.is_some() || pool.recipients.is_some()) => {
            Command::Invalid("--pool-key-pipe and --pool-recipients need --pool-key".into())
        }
        None => Command::Serve(path, witness, pool),
    }
}

/// The name, version and build features. Packages are never built with `testing`.
fn version() -> String {
    let library = if casemate_crypto::is_fips_library() { " fips" } else { "" };
    let testing = if cfg!(feature = "testing") { " testing" } else { "" };
    format!("casemate-hsmd {}{library}{testing}", env!("CARGO_PKG_VERSION"))
}

fn report(cause: &str, hint: Option<&str>) {
    say(format_args!("casemate-hsmd: {cause}"));
    if let Some(hint) = hint {
        say(format_args!("hint: {hint}"));
    }
}

#[expect(clippy::print_stdout, reason = "the version, the help and a probe's answer are results")]
fn main() -> ExitCode {
    let _flush = FlushAtExit;
    let command = parse_arguments();
    let reseal = matches!(command, Command::Reseal(..));
    let (path, witness, probe, pool) = match command {
        Command::Serve(path, witness, pool) => (path, witness, None, pool),
        Command::Reseal(path, witness) => (path, witness, None, PoolFiles::default()),
        Command::Probe(path, witness, probe) => (path, witness, Some(probe), PoolFiles::default()),
        Command::Resolver(user) => {
            return ExitCode::from(u8::from(resolver::child::run(user.as_deref()).is_err()));
        }
        Command::Version => {
            println!("{}", version());
            return ExitCode::SUCCESS;
        }
        Command::Help => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Command::Invalid(cause) => {
            report(&format!("{cause}\n\n{USAGE}"), None);
            return ExitCode::from(2);
        }
    };
    let mut configuration = match Configuration::load(&path, witness) {
        Ok(configuration) => configuration,
        Err(error) => {
            report(&hints::with_keys(&error.to_string(), &path), hints::of_configuration(&error));
            return ExitCode::from(2);
        }
    };
    if let Some(probe) = probe {
        let Some(socket) = &configuration.probe_socket else {
            report(&format!("--probe needs `probe_socket` in {}", path.display()), None);
            return ExitCode::from(2);
        };
        let (passed, answer) = probe.ask(socket);
        println!("{answer}");
        return ExitCode::from(u8::from(!passed));
    }
    match pool.key.map_or(Ok(None), |key| PoolKey::read(&key, pool.recipients)) {
        Ok(key) => configuration.pool_key = key.map(Arc::new),
        Err(cause) => {
            report(&cause, None);
            return ExitCode::from(2);
        }
    }
    configuration.pool_key_pipe = pool.pipe;
    log::start(&configuration);
    let outcome = match (&configuration.standby, configuration.witness) {
        _ if reseal => reseal::run(&configuration),
        (Some(_), _) => standby::run(configuration),
        (None, true) => witness::run(&configuration),
        (None, false) => start::run(&configuration),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let chain = log::chain(&error);
            if !reseal {
                tracing::error!("{chain}");
            }
            report(&hints::with_keys(&chain, &path), hints::of_start(&error, &chain));
            ExitCode::from(StartError::exit_code(&error))
        }
    }
}
