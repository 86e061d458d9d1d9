//! The command line, with one module for each group of commands.
//!
//! This file also does what precedes every command: it loads the host's sealing key, switches from
//! root to the service's user, and records the command in the event log.
#![expect(clippy::print_stdout, reason = "commands print their results")]

mod account;
mod account_names;
mod account_quotas;
mod account_usage;
mod arguments;
mod audit;
mod backup;
mod check;
mod cluster;
mod deletions;
mod dev;
mod exec;
mod installation;
#[cfg(test)]
mod named;
mod operator;
mod outcome;
mod pool;
mod relay;
mod restore;
mod rotate;
mod serve;
mod status;
mod table;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::ExitCode;

use casemate_installation::config::{Config, check_unnamed};
use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::service_user::Access;
use casemate_installation::{error, pool_key, service_user};
use casemate_seal::scope::{self, Origin};

use self::arguments::Configured;
use self::operator::Operator;
use crate::shell::Shell;

/// The default log filter of all commands that are not servers. It hides warnings that would
/// mislead or repeat the command's own output: about HSMs that are still starting or stay
/// unreachable, about the suspension of deletions, and about each restored copy.
const COMMAND_LOG: &str = "warn,sqlx=error,casemate_client=error,\
                           casemate_control_plane::site::suspension=error,\
                           casemate_control_plane::backups::copies::import=error";

/// Words that users bring from other tools, each with the hint to print.
const OTHER_TOOLS: &casemate_usage::Vocabulary = &[
    (
        "kms iam sts cloudhsmv2 create-key list-keys create-cluster describe-clusters",
        "tenants use the AWS CLI, with this cloud as its --endpoint-url",
    ),
    ("start server", "use 'casemate-cloud serve', or 'casemate-cloud dev up' for a local cloud"),
    ("tenant create-account", "see 'casemate-cloud account --help'"),
    (
        "config",
        "--config follows the command, as in 'casemate-cloud status --config FILE'; 'dev' takes --dir",
    ),
];

/// The commands that most operators never need. The short help leaves them out, and the long help
/// lists them apart.
const RARE: &[&str] = &[
    "installation forget-standbys",
    "cluster recoveries",
    "cluster adopt",
    "cluster restart-hsm",
    "backup record-drill",
    "backup remove-drill",
    "backup extract-credentials",
    "backup extract-clusters",
    "backup signer",
    "backup claim",
    "backup acknowledge-loss",
    "restore database",
    "restore copy",
    "restore accept-loss",
    "restore histories",
    "restore reopen",
    "restore conflicts",
    "restore resolve",
];

const FOOTER: &str = "Example:
  casemate-cloud dev up
  . .casemate-cloud/env && aws kms create-key

The manual begins at docs/README.md, in the source and under /usr/share/doc/casemate.";

/// Serves the AWS CloudHSM and KMS APIs over Casemate clusters
#[derive(clap::Parser)]
#[command(name = "casemate-cloud", version, after_help = FOOTER)]
pub(crate) enum Command {
    /// Show whether keys are served and safe, and what to do first
    Status(status::Status),
    /// Serve the APIs and maintain the clusters
    Serve(serve::Serve),
    /// Run a local cloud for development and tests
    Dev(dev::Dev),
    /// Create, seal, upgrade, move or stop the installation
    Installation(Configured<installation::Action>),
    /// Manage tenants' accounts
    Account(Configured<account::Group>),
    /// List the HSMs, administer a service cluster, rebuild a cluster or adopt daemons
    Cluster(Configured<cluster::Action>),
    /// Manage the hosts, relays and subnets of the pool driver
    Pool(Configured<pool::Group>),
    /// Test, export or extract backups, and manage the backup store
    Backup(Configured<backup::Action>),
    /// Bring back the installation, its database, lost writes or a key from the backup store
    Restore(Configured<restore::Action>),
    /// Replace the credentials, the CA or one of the installation's keys
    Rotate(Configured<rotate::Action>),
    /// Verify the keys, the database's records, the policies or the trail; search the events
    Check(Configured<check::Action>),
    /// Show, suspend or resume scheduled deletions
    Deletions(Configured<deletions::Action>),
}

impl Command {
    pub(crate) fn of_this_process() -> Self {
        casemate_usage::parse_with_short_help(std::env::args_os(), OTHER_TOOLS, RARE)
    }

    pub(crate) fn log_filter(&self) -> &'static str {
        if self.is_server() { "info,sqlx=error" } else { COMMAND_LOG }
    }

    fn is_server(&self) -> bool {
        matches!(
            self,
            Self::Serve(_) | Self::Pool(Configured { action: pool::Group::Relay(_), .. })
        ) || matches!(self, Self::Dev(dev) if dev.is_server())
    }

    /// False for the commands that ignore `--config`.
    const fn has_installation(&self) -> bool {
        match self {
            Self::Installation(Configured { action: installation::Action::Unseal(it), .. }) => {
                !it.watch
            }
            Self::Installation(Configured {
                action: installation::Action::CreateCredentials(_),
                ..
            })
            | Self::Pool(Configured {
                action: pool::Group::Relay(_) | pool::Group::Key(_), ..
            })
            | Self::Backup(Configured { action: backup::Action::RemoveDrill(_), .. }) => false,
            _ => true,
        }
    }

    /// The output options, if this command can print its outcome as JSON.
    const fn output(&self) -> Option<&outcome::Output> {
        use restore::Action::{All, Copy, Database, Merge};
        Some(match self {
            Self::Restore(Configured { action: All(it) | Database(it) | Copy(it), .. }) => {
                &it.output
            }
            Self::Restore(Configured { action: Merge(it), .. }) => &it.output,
            Self::Backup(Configured { action: backup::Action::Drill(it), .. }) => &it.output,
            Self::Cluster(Configured { action: cluster::Action::Recover(it), .. }) => &it.output,
            Self::Rotate(Configured { action: rotate::Action::Credentials(it), .. }) => &it.output,
            _ => return None,
        })
    }

    pub(crate) fn run(self) -> Result<ExitCode> {
        let output = self.output().cloned().unwrap_or_default();
        let mut invocation = audit::Invocation::of(std::env::args_os());
        invocation.config_file = invocation.config_file.filter(|_| self.has_installation());

        let result = self.run_as(&invocation).map_err(|error| match &invocation.config_file {
            Some(file) => {
                let completed = error::reword(error, |it| Shell::of(file).complete(it));
                casemate_service::files::with_keys(completed, file)
            }
            None => error,
        });
        output.finish(&result);
        result
    }

    fn run_as(self, invocation: &audit::Invocation) -> Result<ExitCode> {
        if let Some(file) = invocation.config_file.as_ref().filter(|_| invocation.is_config_unnamed)
        {
            check_unnamed(file).inspect_err(|error| self.print_failure(error))?;
        }

        let operator = Operator::of_this_process();
        // With a pool key, the service's user is not trusted. It can make the configuration fail to
        // load for a moment, and the command would then go on as root.
        let guarded = invocation.config_file.as_deref().filter(|it| pool_key::is_configured(it));
        let guarded = guarded.map(Config::load).transpose();
        let config =
            guarded.inspect_err(|it| self.print_failure(it))?.or_else(|| invocation.config());
        // `dev` is exempt, because a local cloud's secrets protect nothing but that cloud.
        if !matches!(self, Self::Dev(_)) {
            scope::watch_disks(config.as_ref());
        }

        if let Some((file, config)) = invocation.config_file.as_deref().zip(config) {
            self.take_identity(file, &config)
                .exit(Exit::Configuration)
                .inspect_err(|error| self.print_failure(error))?;
            if self.creates_installation() {
                // The directory must exist before the command runs, because the command's own
                // events are written there.
                let (directory, mut builder) = (&config.hsms.directory, DirBuilder::new());
                builder
                    .recursive(true)
                    .mode(0o700)
                    .create(directory)
                    .context(directory.display())?;
            }
        }

        // The process has changed its user, so it may have threads from here on.
        casemate_log::standard_error().start_thread();

        // Signals are blocked before the event log starts its thread, which must inherit the mask.
        if self.is_server() {
            crate::signals::block()?;
        } else if matches!(
            self,
            Self::Backup(Configured { action: backup::Action::Drill(_), .. })
                | Self::Restore(Configured {
                    action: restore::Action::Merge(_) | restore::Action::Key(_),
                    ..
                })
        ) {
            casemate_restore::scratch::signals().thread_block()?;
        }

        audit::record(invocation, &operator, || self.dispatch())
    }

    /// Lets `status` print its report, even if the command ends before it runs.
    fn print_failure(&self, error: &error::Error) {
        if let Self::Status(status) = self {
            status.print_failure(error);
        }
    }

    const fn creates_installation(&self) -> bool {
        use restore::Action::{All, Copy};
        matches!(self, Self::Restore(Configured { action: All(_) | Copy(_), .. }))
    }

    /// Where this command gets credentials if the installation has none yet.
    const fn origin(&self) -> Origin {
        use restore::Action::{All, Copy, Database, Merge};
        match self {
            Self::Installation(Configured { action: installation::Action::Init(_), .. }) => {
                Origin::Generated
            }
            Self::Installation(Configured { action: installation::Action::Seal(_), .. })
            | Self::Restore(Configured {
                action: All(_) | Copy(_) | Database(_) | Merge(_), ..
            }) => Origin::Restored,
            _ => Origin::None,
        }
    }

    /// Loads the host's sealing key, which only root can read, and then switches from root to the
    /// service's user.
    fn take_identity(&self, file: &Path, config: &Config) -> Result<()> {
        // The extracted credentials must be usable on any host, so they are not sealed.
        if let Self::Backup(Configured { action: backup::Action::ExtractCredentials(_), .. }) = self
        {
            return service_user::assume(file, config, Access::OperatorsFiles);
        }

        scope::follow(file, config, self.origin());
        let is_locked = casemate_secrets::has_host_seal() && casemate_seal::is_locked();
        let is_sealed = match self {
            Self::Installation(Configured {
                action:
                    installation::Action::Seal(_)
                    | installation::Action::Unseal(_)
                    | installation::Action::AcceptRisk(_),
                ..
            }) => {
                return service_user::act_as_owner(file, config);
            }
            // `status` needs no sealing key to ask a running front end.
            Self::Status(_) if is_locked || !nix::unistd::geteuid().is_root() => false,
            _ if is_locked => return casemate_seal::check_unlocked(),
            _ => {
                casemate_seal::credentials_key::load(&config.hsms)?
                    || casemate_secrets::has_host_seal()
            }
        };

        match self {
            // A server keeps the user that its supervisor has chosen, unless it was started as root
            // to load the sealing key.
            Self::Serve(_) | Self::Dev(_) if !is_sealed => Ok(()),
            // `casemate` runs as the operator, who has named its files.
            Self::Cluster(Configured { action: cluster::Action::Admin(_), .. }) => {
                service_user::act_as_owner(file, config)
            }
            Self::Installation(Configured { action: installation::Action::Init(_), .. })
            | Self::Cluster(Configured {
                action: cluster::Action::Recover(_) | cluster::Action::Adopt(_),
                ..
            })
            | Self::Check(Configured { action: check::Action::Trail(_), .. })
            | Self::Backup(_)
            | Self::Restore(_)
            | Self::Rotate(_) => service_user::assume(file, config, Access::OperatorsFiles),
            _ => service_user::assume(file, config, Access::ServicesFiles),
        }?;
        scope::check_access(self.origin())
    }

    fn dispatch(self) -> Result<ExitCode> {
        match self {
            Self::Status(status) => return status.run(),
            Self::Serve(serve) => serve.run()?,
            Self::Dev(dev) => dev.run()?,
            Self::Installation(group) => group.run()?,
            Self::Account(group) => return group.run(),
            Self::Cluster(group) => return group.run(),
            Self::Pool(group) => group.run()?,
            Self::Backup(group) => group.run()?,
            Self::Restore(group) => group.run()?,
            Self::Rotate(group) => group.run()?,
            Self::Check(group) => group.run()?,
            Self::Deletions(group) => group.run()?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory as _, FromArgMatches as _};

    use super::*;

    const SAMPLES: &[&str] = &[
        "1",
        "10",
        "eth0",
        "123456789012",
        "127.0.0.1",
        "127.0.0.1:8443",
        "127.0.0.0/17",
        "2030-01",
        "2030-01-31T12:00:00Z",
        "kms.keys=1",
        "http://127.0.0.1=aaaaaaaaaaaaaaaaaaaaaaaaaaa",
        "5866666666666666666666666666666666666666666666666666666666666666",
    ];

    /// Returns the command-line words that give `argument` a value which its parser accepts.
    fn words_for(argument: &Arg) -> Vec<String> {
        let option = argument.get_long().map(|name| format!("--{name}"));
        if !argument.get_action().takes_values() {
            return Vec::from_iter(option);
        }

        let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
        let alone = clap::Command::new("alone").arg(alone);
        let listed = argument.get_possible_values().into_iter().map(|it| it.get_name().to_owned());
        let mut samples = listed.chain(SAMPLES.iter().map(ToString::to_string));
        let value = samples.find(|it| alone.clone().try_get_matches_from(["alone", it]).is_ok());
        let value = value.unwrap_or_else(|| panic!("{} accepts no sample", argument.get_id()));
        option.into_iter().chain([value]).collect()
    }

    /// Returns a command line for each leaf command, with all of that command's arguments at once.
    fn command_lines(command: &clap::Command) -> Vec<Vec<String>> {
        let mut lines = Vec::from_iter(command.get_subcommands().flat_map(command_lines));
        if lines.is_empty() {
            lines.push(command.get_arguments().flat_map(words_for).collect());
        }
        lines.iter_mut().for_each(|line| line.insert(0, command.get_name().into()));
        lines
    }

    #[test]
    fn the_help_has_at_most_twelve_entries() {
        Command::command().debug_assert();
        assert!(Command::command().get_subcommands().count() <= 12);
    }

    #[test]
    fn every_rare_command_exists() {
        let root = Command::command();
        for path in RARE {
            let found = path.split(' ').try_fold(&root, |it, name| it.find_subcommand(name));
            assert!(found.is_some(), "{path}");
        }
    }

    /// clap panics at run time if an argument's parser returns a different type from that of the
    /// argument's field.
    #[test]
    fn every_argument_reaches_its_field() {
        for line in command_lines(&Command::command()) {
            let matches = Command::command().ignore_errors(true).get_matches_from(&line);
            assert!(Command::from_arg_matches(&matches).is_ok(), "{line:?}");
        }
    }
}
