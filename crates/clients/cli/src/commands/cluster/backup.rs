//! `casemate cluster backup` and `name-recipients`.

use std::path::PathBuf;

use casemate_sdk::admin::backup::{self, Authorization, BackupFollower, Destination};
use clap::Args;
use serde_json::json;

use super::follow::{follow, report};
use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::{Result, usage};
use crate::input::customer::{CustomerArgs, required};
use crate::input::recovery::read_recipients;

#[derive(Debug, Args)]
#[command(mut_arg("customer_key", required))]
pub(crate) struct NameRecipients {
    /// Public keys (NAME.pub); each recovery key can decrypt a backup on its own
    #[arg(required = true)]
    recipients: Vec<PathBuf>,
    #[command(flatten)]
    customer: CustomerArgs,
    #[command(flatten)]
    approval: Approval,
}

impl NameRecipients {
    pub(super) fn run(self, context: &Context) -> Result {
        context.ensure_credentials()?;
        let (recipients, customer) = (read_recipients(&self.recipients)?, self.customer.read()?);
        let admin = context.admin()?;
        self.approval
            .run(admin.quorum(), || Ok(admin.set_backup_recipients(&recipients, &customer)?))?;
        let names: Vec<String> = recipients.into_iter().map(|recipient| recipient.name).collect();
        context.output.result(
            &format!("new backups are encrypted for {} only", names.join(", ")),
            json!({ "recipients": names }),
        );
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Write the backup to this file
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "directory",
        required_unless_present = "directory"
    )]
    output: Option<PathBuf>,
    /// Write it to this directory, named after the cluster and the time
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Afterwards, delete all but this many of the cluster's backups in the directory
    #[arg(long, value_name = "COUNT", requires = "directory", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep running: append each change to the newest backup within seconds, and start a new file daily
    #[arg(long, requires = "directory", conflicts_with_all = ["output", "customer_key"])]
    follow: bool,
    /// Set this file's modification time whenever the backup is up to date, for casemate-exporter
    #[arg(long, value_name = "FILE", requires = "follow", conflicts_with_all = ["output", "customer_key"])]
    heartbeat: Option<PathBuf>,
    #[command(flatten)]
    customer: CustomerArgs,
}

impl Backup {
    pub(super) fn run(self, context: &Context) -> Result {
        let config = context.config()?;
        if let Some(directory) = self.directory.as_ref().filter(|_| self.follow) {
            let follower =
                BackupFollower::new(config, context.credentials()?, directory, self.keep)?;
            return follow(follower, self.heartbeat.as_deref(), &context.output);
        }
        let destination = match (&self.output, &self.directory) {
            (Some(path), _) => Destination::File(path),
            (None, Some(path)) => Destination::Directory { path, keep: self.keep },
            (None, None) => return Err(usage("pass --output or --directory")),
        };
        let authorization = match self.customer.read_if_given()? {
            Some(key) => Authorization::Customer(key),
            None => Authorization::User(context.credentials()?),
        };
        let created = context.waiting(|| backup::create(&config, &authorization, destination))?;
        report(created, &context.output);
        Ok(())
    }
}
