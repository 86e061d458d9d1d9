//! The command tree, which extends that of the CloudHSM CLI.

mod audit;
mod cluster;
mod configure;
mod crypto;
#[cfg(unix)]
mod dev;
mod doctor;
mod key;
#[cfg(windows)]
mod ksp;
mod login;
mod logout;
mod manual;
mod migrate;
#[cfg(test)]
#[cfg(unix)]
mod printed;
pub(crate) mod quorum;
mod replicate;
mod restrict;
#[cfg(unix)]
mod setup;
mod user;

use casemate_sdk::Refusal;
use clap::{CommandFactory as _, Parser, Subcommand};

use crate::context::Context;
use crate::error::{Result, usage};
use crate::hints;
use crate::input::credentials::RoleName;

pub(crate) use configure::ConfigureTool;

/// The commands that only the long help lists.
pub(crate) const RARE: &[&str] = &[
    "login",
    "logout",
    "completions",
    "man",
    "cluster verify-csr",
    "cluster verify-hsm",
    "cluster attest",
    "cluster verify-attestation",
    "cluster accept-list",
    "cluster set-join-policy",
    "cluster rotate-masking-key",
];

const FOOTER: &str = "Example:
  casemate dev up --user-password only-for-a-trial
  export CASEMATE_CONFIG=$PWD/.casemate/casemate.toml
  export CASEMATE_ROLE=crypto-user CASEMATE_PIN=app:only-for-a-trial
  casemate key generate-symmetric aes --label orders --key-length-bytes 32

The manual begins at docs/README.md, in the source and under /usr/share/doc/casemate.";

/// Casemate: an open cloud HSM.
#[derive(Debug, Parser)]
#[command(name = "casemate", version, max_term_width = 100, after_help = FOOTER)]
pub(crate) struct Cli {
    /// Print JSON: {"error_code":0,"data":…}
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// The cluster to address; fails unless it is configured
    #[arg(long, global = true, value_name = "ID")]
    pub(crate) cluster_id: Option<String>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local cluster for development and tests
    #[command(subcommand)]
    #[cfg(unix)]
    Dev(dev::Command),
    /// Set up, inspect, resize and back up a cluster
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Write or change the client configuration
    ///
    /// With --cluster-id and without -a, this runs the AWS CLI (`aws`) to look up the cluster.
    Configure(configure::Configure),
    /// Run commands in one session, typed at a prompt or piped in
    Interactive,
    /// Log in; outside interactive mode, check a user's credentials
    Login(login::Login),
    /// End the session of interactive mode, and with it the session keys
    Logout,
    /// Manage users
    #[command(subcommand)]
    User(user::Command),
    /// Manage keys
    #[command(subcommand)]
    Key(key::Command),
    /// Create and verify signatures
    #[command(subcommand)]
    Crypto(crypto::Command),
    /// Manage quorum (M of N) authentication
    Quorum(quorum::Quorum),
    /// Copy keys and certificates from another PKCS#11 token
    Migrate(migrate::Migrate),
    /// Check the configuration, connectivity and credentials, and suggest fixes
    Doctor(doctor::Doctor),
    /// Set up a production cluster on your own hosts
    #[cfg(unix)]
    Setup(setup::Setup),
    /// Export and verify the audit logs
    #[command(subcommand)]
    Audit(audit::Command),
    /// Install the CNG Key Storage Provider
    #[command(subcommand)]
    #[cfg(windows)]
    Ksp(ksp::Command),
    /// Print a shell completion script
    Completions(manual::Completions),
    /// Print the man page, or write the pages of all commands to a directory
    Man(manual::Man),
}

impl Command {
    pub(crate) fn run(self, context: &Context) -> Result {
        let needed = self.roles();
        let hint =
            || hints::of_role(context.credentials().ok()?.role(), needed, &context.how_to_log_in());
        self.dispatch(context).map_err(|error| error.hint_if(Refusal::RoleRefused, hint))
    }

    /// The roles to suggest after a refusal. Only the HSM decides what a role may do.
    const fn roles(&self) -> &'static [RoleName] {
        match self {
            Self::Key(_) | Self::Crypto(_) | Self::Migrate(_) => &[RoleName::CryptoUser],
            Self::Audit(_) => &[RoleName::Admin, RoleName::Auditor],
            Self::Cluster(cluster::Command::Backup(_)) => {
                &[RoleName::Admin, RoleName::ApplianceUser]
            }
            _ => &[RoleName::Admin],
        }
    }

    fn dispatch(self, context: &Context) -> Result {
        match self {
            #[cfg(unix)]
            Self::Dev(command) => command.run(context),
            Self::Cluster(command) => command.run(context),
            Self::Configure(command) => command.run(context),
            Self::Interactive => Err(usage("already in interactive mode")),
            Self::Login(command) => command.run(context),
            Self::Logout => logout::run(context),
            Self::User(command) => command.run(context),
            Self::Key(command) => command.run(context),
            Self::Crypto(command) => command.run(context),
            Self::Quorum(command) => command.run(context),
            Self::Migrate(command) => command.run(context),
            Self::Doctor(command) => command.run(context),
            #[cfg(unix)]
            Self::Setup(command) => command.run(context),
            Self::Audit(command) => command.run(context),
            #[cfg(windows)]
            Self::Ksp(command) => command.run(context),
            Self::Completions(command) => command.run(Cli::command(), &context.output),
            Self::Man(command) => command.run(Cli::command(), &context.output),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_of_commands_is_consistent() {
        Cli::command().debug_assert();
        for path in RARE {
            let root = Cli::command();
            assert!(path.split(' ').try_fold(&root, |it, name| it.find_subcommand(name)).is_some());
        }
        ConfigureTool::command().debug_assert();
    }

    #[test]
    fn every_listed_value_is_accepted_in_upper_case() {
        let mut pending = vec![Cli::command()];
        while let Some(command) = pending.pop() {
            for argument in command.get_arguments().filter(|it| it.get_action().takes_values()) {
                // The shells' names are clap_complete's.
                let values = argument.get_possible_values().into_iter();
                for value in values.filter(|_| command.get_name() != "completions") {
                    let alone =
                        clap::Arg::new("value").value_parser(argument.get_value_parser().clone());
                    let word = value.get_name().to_uppercase().replace('-', "_");
                    let parsed =
                        clap::Command::new("test").arg(alone).try_get_matches_from(["test", &word]);
                    assert!(parsed.is_ok(), "{command}: {word}");
                }
            }
            pending.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn the_customers_key_has_one_name() {
        for command in [
            "activate",
            "add-hsm --hsm h",
            "replace-hsm --hsm h --by b",
            "set-join-policy approved",
            "name-recipients r",
            "backup --output b",
        ] {
            let line = format!("casemate cluster {command} --customer-key k --customer-cert c");
            assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{command}");
        }
    }
}
