//! `casemate audit`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use casemate_sdk::admin::audit::{AuditFile, AuditFollower, Log};
use casemate_sdk::admin::{AdminError, ClientError, trust_of};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::context::Context;
use crate::error::Result;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct WhichLog {
    /// Read the key usage log instead (see `cluster settings --audit-key-use`)
    #[arg(long)]
    key_use: bool,
    /// Read the login log instead
    #[arg(long, conflicts_with = "key_use")]
    logins: bool,
}

impl From<WhichLog> for Log {
    fn from(which: WhichLog) -> Self {
        match (which.key_use, which.logins) {
            (true, _) => Self::KeyUse,
            (_, true) => Self::Logins,
            _ => Self::Changes,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append new audit log entries to a file, as JSON lines (admin or auditor)
    Export {
        /// Output file; created if it does not exist
        file: PathBuf,
        #[command(flatten)]
        log: WhichLog,
    },
    /// Print verified entries as JSON lines, and wait for more (admin or auditor)
    Follow {
        /// Start after the entry with this number
        #[arg(long, value_name = "NUMBER", default_value_t = 0)]
        after: u64,
        #[command(flatten)]
        log: WhichLog,
    },
    /// Verify offline that an exported file is complete, unmodified and signed by the cluster
    Verify {
        /// Exported file
        file: PathBuf,
    },
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        let trust = trust_of(&context.config_file()?.config)?;
        match self {
            Self::Export { file: path, log } => {
                let mut file = AuditFile::open(&path, log.into(), trust)?;
                let new = context.admin()?.export_audit_log(&mut file)?;
                report(context, &path, &file, Some(new));
            }
            Self::Follow { after, log } => follow(context, AuditFollower::new(log.into(), after))?,
            Self::Verify { file: path } => {
                report(context, &path, &AuditFile::verify(&path, trust)?, None);
            }
        }
        Ok(())
    }
}

fn report(context: &Context, path: &Path, file: &AuditFile, new: Option<u64>) {
    let (first, last) = (file.first(), file.last());
    let mut data = json!({ "path": path.display().to_string(), "first": first, "last": last });
    let what = match new {
        Some(new) => {
            data["new"] = json!(new);
            format!("{new} new")
        }
        None => "complete and signed by the cluster".to_owned(),
    };
    let entries =
        if last == 0 { "no entries".to_owned() } else { format!("entries {first} to {last}") };
    context.output.result(&format!("{}: {entries}, {what}", path.display()), data);
}

/// Runs until the reader closes the pipe or the cluster refuses the request. Outages are waited out.
fn follow(context: &Context, mut follower: AuditFollower) -> Result {
    let (admin, mut in_outage) = (context.admin()?, false);
    loop {
        match follower.next(&admin) {
            Ok(entries) if !entries.lines.is_empty() => {
                in_outage = false;
                if entries.lost > 0 {
                    let text =
                        format!("{} entries were overwritten before they were read", entries.lost);
                    context.output.warning(&text);
                }
                if !context.output.stream(&entries.lines) {
                    return Ok(());
                }
                // If this fails, the next acknowledgement covers these entries too.
                drop(follower.acknowledge(&admin));
                continue;
            }
            Ok(_) => in_outage = false,
            Err(AdminError::Client(
                error @ (ClientError::DeadlineExceeded { .. } | ClientError::NotRunning { .. }),
            )) => {
                if !std::mem::replace(&mut in_outage, true) {
                    context.output.warning(&format!("{error}; retrying"));
                }
            }
            Err(error) => return Err(error.into()),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
