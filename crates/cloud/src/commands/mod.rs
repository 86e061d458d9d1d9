//! The command line.
#![expect(clippy::print_stdout, reason = "commands print their results")]

mod account;
mod adopt;
mod arguments;
mod audit;
mod backup;
mod backup_store;
mod check_keys;
mod check_policies;
mod check_records;
mod credentials;
mod deletions;
mod dev;
mod drill;
mod exec;
mod finish_upgrade;
mod hand_over;
mod installation;
mod outcome;
mod pool;
mod recover;
mod recoveries;
mod relay;
mod restore;
mod rotate;
mod rotate_credentials;
mod seal_credentials;
mod serve;
mod status;
mod verify_trail;

use std::process::ExitCode;

use casemate_control_plane::HostingConfig;

use self::arguments::{ConfigFile, Configured};
use crate::error::{Context as _, Exit, Result};

/// Serves the AWS CloudHSM and KMS APIs over Casemate clusters
#[derive(clap::Parser)]
#[command(name = "casemate-cloud", version)]
pub(crate) enum Command {
    /// Run a local cloud for development and tests
    Dev(dev::Dev),
    /// Create the installation CA and the first service cluster
    Init(installation::Init),
    /// Write the secrets of a new installation on Kubernetes; `serve` then creates the rest
    CreateCredentials(credentials::CreateCredentials),
    /// Seal this host's credentials with its TPM
    SealCredentials(seal_credentials::SealCredentials),
    /// Serve the APIs and maintain the clusters
    Serve(serve::Serve),
    /// Show the health of the installation, and what to do about it
    Status(status::Status),
    /// Manage tenants' accounts
    Account(Configured<account::Action>),
    /// Manage the hosts, relays and subnets of the pool driver
    Pool(Configured<pool::Action>),
    /// Serve HSMs' network interfaces in customers' subnets, for one zone of a pool
    Relay(relay::Relay),
    /// Run a command in a customer's subnet, as an instance would
    Exec(exec::Exec),
    /// Raise the feature level now instead of a day after an upgrade, which rules out a rollback
    FinishUpgrade(ConfigFile),
    /// Replace every secret of the credentials file, and those that its holder could have read
    RotateCredentials(rotate_credentials::RotateCredentials),
    /// Replace the installation CA's key
    RotateCa(ConfigFile),
    /// Replace the key that opens the backup store and the service clusters' backups
    RotateRecoveryKey(rotate::RotateRecoveryKey),
    /// Replace the key that opens the backups of managed clusters
    RotateEscrowKey(ConfigFile),
    /// Replace the key that encrypts secrets in the database
    RotateSecretsKey(ConfigFile),
    /// Rebuild the installation from the backup store, on an empty machine
    Restore(restore::Restore),
    /// End all writes and prove that the store has them, ahead of a move; stop the front ends first
    HandOver(hand_over::HandOver),
    /// Prove that the backup store restores, without touching the installation
    Drill(drill::Drill),
    /// Destroy the HSMs and files of a drill that was killed
    RemoveDrill(drill::RemoveDrill),
    /// Show the backup store's signer, or claim the store
    BackupStore(Configured<backup_store::Action>),
    /// Back up all clusters; dump the database first
    Backup(backup::Backup),
    /// Check the trail's signatures, and name each changed, missing or inserted file
    VerifyTrail(verify_trail::VerifyTrail),
    /// List KMS keys that only the database or only a cluster holds
    CheckKeys(check_keys::CheckKeys),
    /// List the ARNs in tenants' policies that can never match
    CheckPolicies(ConfigFile),
    /// List the database's records that are not authentic
    CheckRecords(check_records::CheckRecords),
    /// Rebuild a cluster that has lost its majority; stop the front ends first
    Recover(recover::Recover),
    /// List or acknowledge the restores of clusters that may have lost writes
    Recoveries(Configured<recoveries::Action>),
    /// List or adopt the daemons that the database does not know
    Adopt(adopt::Adopt),
    /// Show, suspend or resume scheduled deletions
    Deletions(Configured<deletions::Action>),
    /// Stop all HSMs and keep their data; stop the front ends first
    StopHsms(ConfigFile),
}

impl Command {
    pub(crate) fn is_server(&self) -> bool {
        matches!(self, Self::Serve(_) | Self::Relay(_))
            || matches!(self, Self::Dev(dev) if dev.is_server())
    }

    pub(crate) fn run(self) -> Result<ExitCode> {
        let invocation = audit::Invocation::of_this_process();
        if let Some(config) = invocation.config() {
            self.load_sealing_key(&config.hsms).exit(Exit::Configuration)?;
        }
        // The event log has a thread, which must inherit the mask.
        if self.is_server() {
            crate::signals::block()?;
        } else if matches!(
            self,
            Self::Drill(_) | Self::Restore(restore::Restore { merge: true, .. })
        ) {
            crate::recovery::scratch::signals().thread_block()?;
        }
        audit::record(&invocation, || self.dispatch())
    }

    fn load_sealing_key(&self, hsms: &HostingConfig) -> Result<()> {
        match self {
            Self::SealCredentials(_) => seal_credentials::act_as_owner(hsms),
            // The extracted file is for any host.
            Self::Restore(restore) if restore.extract_credentials.is_some() => Ok(()),
            // A running front end answers without it.
            Self::Status(_) if !nix::unistd::geteuid().is_root() => Ok(()),
            _ => crate::sealing_key::load(hsms),
        }
    }

    fn dispatch(self) -> Result<ExitCode> {
        match self {
            Self::Dev(dev) => dev.run()?,
            Self::Init(init) => init.run()?,
            Self::CreateCredentials(create) => create.run()?,
            Self::SealCredentials(seal) => seal.run()?,
            Self::Serve(serve) => serve.run()?,
            Self::Status(status) => return status.run(),
            Self::Account(account) => account.run()?,
            Self::Pool(pool) => pool.run()?,
            Self::Relay(relay) => relay.run()?,
            Self::Exec(exec) => return exec.run(),
            Self::FinishUpgrade(config) => finish_upgrade::run(&config.path)?,
            Self::RotateCredentials(rotate) => rotate.run()?,
            Self::RotateCa(config) => installation::rotate_ca(&config.path)?,
            Self::RotateRecoveryKey(rotate) => rotate.run()?,
            Self::RotateEscrowKey(config) => rotate::escrow_key(&config.path)?,
            Self::RotateSecretsKey(config) => rotate::secrets_key(&config.path)?,
            Self::Restore(restore) => restore.run()?,
            Self::HandOver(hand_over) => hand_over.run()?,
            Self::Drill(drill) => drill.run()?,
            Self::RemoveDrill(remove) => remove.run()?,
            Self::BackupStore(store) => store.run()?,
            Self::Backup(backup) => backup.run()?,
            Self::VerifyTrail(verify) => verify.run()?,
            Self::CheckKeys(check) => check.run()?,
            Self::CheckPolicies(config) => check_policies::run(&config.path)?,
            Self::CheckRecords(check) => check.run()?,
            Self::Recover(recover) => recover.run()?,
            Self::Recoveries(recoveries) => recoveries.run()?,
            Self::Adopt(adopt) => adopt.run()?,
            Self::Deletions(deletions) => deletions.run()?,
            Self::StopHsms(config) => installation::stop_hsms(&config.path)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
