//! `casemate dev`.

mod directory;
mod maintenance;
mod up;

use clap::Subcommand;
use serde_json::{Value, json};

use self::directory::Directory;
use crate::context::Context;
use crate::error::{Result, usage};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a cluster on loopback addresses; initialize and activate it the first time
    Up(up::Up),
    /// Stop all HSMs; keys are kept
    Down(Directory),
    /// Show which HSMs are running
    Status(Directory),
    /// Kill one HSM (SIGKILL)
    Kill {
        /// Number of the HSM
        number: u8,
        #[command(flatten)]
        directory: Directory,
    },
    /// Start one HSM
    Start {
        /// Number of the HSM
        number: u8,
        #[command(flatten)]
        directory: Directory,
    },
    /// Replace one HSM, running or not, with a new one at the same address (admin)
    Replace(maintenance::Replace),
    /// Perform a rolling upgrade while the cluster keeps serving
    Upgrade(maintenance::Upgrade),
    /// Replace the cluster's contents with a backup; with an admin login, also re-add the other HSMs
    Restore(maintenance::Restore),
    /// Stop all HSMs and delete the cluster, including its keys
    Wipe(Directory),
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        if context.cluster_id().is_some() && !context.is_interactive() {
            return Err(usage("`dev` selects a cluster with --dir, not with --cluster-id"));
        }
        let (text, data) = match self {
            Self::Up(command) => return command.run(&context.output),
            Self::Replace(command) => return command.run(context),
            Self::Upgrade(command) => return command.run(&context.output),
            Self::Restore(command) => return command.run(context),
            Self::Status(directory) => status(&directory)?,
            Self::Down(directory) => {
                directory.cluster()?.stop()?;
                ("stopped".to_owned(), json!("stopped"))
            }
            Self::Kill { number, directory } => {
                directory.cluster()?.daemon(number)?.kill()?;
                (format!("HSM {number} was killed"), json!({ "killed": number }))
            }
            Self::Start { number, directory } => {
                let daemon = directory.cluster()?.daemon(number)?;
                daemon.start()?;
                daemon.wait_until_ready(&directory.cluster()?.config()?)?;
                (format!("HSM {number} is running"), json!({ "started": number }))
            }
            Self::Wipe(directory) => {
                directory.cluster()?.wipe()?;
                ("wiped".to_owned(), json!("wiped"))
            }
        };
        context.output.result(&text, data);
        Ok(())
    }
}

fn status(directory: &Directory) -> Result<(String, Value)> {
    let (mut lines, mut data) = (Vec::new(), Vec::new());
    for (number, daemon) in directory.cluster()?.daemons()? {
        let (pid, witness) = (daemon.pid(), daemon.is_witness());
        let state = if pid.is_some() { "running" } else { "stopped" };
        lines.push(format!("HSM {number}{}  {state}", if witness { " (witness)" } else { "" }));
        data.push(json!({ "hsm": number, "state": state, "pid": pid, "witness": witness }));
    }
    Ok((lines.join("\n"), data.into()))
}
