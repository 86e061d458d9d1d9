//! `casemate cluster`.

mod accept_list;
mod activate;
mod attest;
mod backup;
mod backup_key;
mod certificate;
mod follow;
mod hsm_info;
mod initialize;
mod join_policy;
mod measure;
mod members;
mod mtls;
mod restore;
mod self_test;
mod settings;
mod status;
mod unlock_backup;
mod verify_hsm;
mod zeroize;

use clap::Subcommand;

use crate::context::Context;
use crate::error::Result;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the health of the cluster and of each HSM
    Status(status::Status),
    /// List the HSMs with their versions
    HsmInfo,
    /// Fetch the cluster's certificate request, or install the signed certificate
    Initialize(initialize::Initialize),
    /// Verify a certificate request before signing it
    VerifyCsr(initialize::VerifyCsr),
    /// Verify the first HSM of a cluster under attested custody before signing its certificate request
    VerifyHsm(verify_hsm::VerifyHsm),
    /// Challenge every HSM of an active cluster under attested custody, and save a report (admin or auditor)
    Attest(attest::Attest),
    /// Verify a report of `cluster attest` against the signed accept list; needs no cluster
    VerifyAttestation(attest::VerifyAttestation),
    /// Manage the signed list of images and hosts for attested custody
    #[command(subcommand)]
    AcceptList(accept_list::Command),
    /// Set the first admin's password; needs the customer key unless activation is open
    Activate(activate::Activate),
    /// Renew the cluster certificate, before or after it expires, or replace the customer CA
    RenewCertificate(certificate::RenewCertificate),
    /// List the HSMs that are waiting to join
    ListJoining,
    /// Add an HSM that is waiting to join
    AddHsm(members::AddHsm),
    /// Remove an HSM permanently
    RemoveHsm(members::RemoveHsm),
    /// Add an HSM, and remove another once the new one has caught up
    ReplaceHsm(members::ReplaceHsm),
    /// Add the addresses of all current HSMs to the client configuration
    UpdateConfig,
    /// Set how new HSMs are admitted; needs the customer key, except on a dev cluster
    SetJoinPolicy(join_policy::SetJoinPolicy),
    /// Show the cluster's settings, or change them (admin)
    Settings(settings::Settings),
    /// Enable the features of a new version after upgrading all HSMs; rules out a downgrade
    RaiseFeatureLevel,
    /// Rotate the masking key, which encrypts all stored data; removing an HSM also does this
    RotateMaskingKey,
    /// Manage the recovery keys that decrypt backups
    #[command(subcommand)]
    BackupKey(backup_key::Command),
    /// Replace the set of recovery keys that can decrypt future backups
    NameRecipients(backup::NameRecipients),
    /// Write an encrypted backup; with the customer key, this needs no login and no majority
    Backup(backup::Backup),
    /// Restore a cluster from a backup onto an empty HSM
    Restore(restore::Restore),
    /// Let a provider's empty HSM restore a backup under customer or attested custody
    UnlockBackup(unlock_backup::UnlockBackup),
    /// Test that a backup restores and that each of its keys works, without affecting the cluster
    Drill(restore::Drill),
    /// Manage client certificates
    #[command(subcommand)]
    Mtls(mtls::Command),
    /// Run the cryptographic self-tests on every HSM
    SelfTest,
    /// Erase every key on every HSM (admin)
    Zeroize(zeroize::Zeroize),
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        match self {
            Self::Status(command) => command.run(context),
            Self::HsmInfo => hsm_info::run(context),
            Self::Initialize(command) => command.run(context),
            Self::VerifyCsr(command) => command.run(context),
            Self::VerifyHsm(command) => command.run(context),
            Self::Attest(command) => command.run(context),
            Self::VerifyAttestation(command) => command.run(context),
            Self::AcceptList(command) => command.run(context),
            Self::Activate(command) => command.run(context),
            Self::RenewCertificate(command) => command.run(context),
            Self::ListJoining => members::list_joining(context),
            Self::AddHsm(command) => command.run(context),
            Self::RemoveHsm(command) => command.run(context),
            Self::ReplaceHsm(command) => command.run(context),
            Self::UpdateConfig => members::update_config(context),
            Self::SetJoinPolicy(command) => command.run(context),
            Self::Settings(command) => command.run(context),
            Self::RaiseFeatureLevel => settings::raise_feature_level(context),
            Self::RotateMaskingKey => settings::rotate_masking_key(context),
            Self::BackupKey(command) => command.run(&context.output),
            Self::NameRecipients(command) => command.run(context),
            Self::Backup(command) => command.run(context),
            Self::Restore(command) => command.run(context),
            Self::UnlockBackup(command) => command.run(context),
            Self::Drill(command) => command.run(context),
            Self::Mtls(command) => command.run(context),
            Self::SelfTest => self_test::run(context),
            Self::Zeroize(command) => command.run(context),
        }
    }
}
