//! `recoveries`, and the lines with which every recovery reports its copy.

use casemate_control_plane::copies::{CopySource, Recovered, format_time};

use super::arguments::Configured;
use crate::backend::Backend;
use crate::error::Result;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Show the copy from which each cluster was last restored, and what it is known to lack
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End the findings of `status` about them
    Acknowledge,
}

/// Prints `copy NAME TIME SOURCE`, and `loss NAME TEXT` for each loss.
pub(super) fn print_copy(name: &str, time: i64, source: CopySource, losses: &[String]) {
    println!("copy {name} {} {}", format_time(time), source.name());
    losses.iter().for_each(|loss| println!("loss {name} {loss}"));
}

pub(super) fn print(Recovered { cluster, time, source, losses, .. }: &Recovered) {
    print_copy(cluster, *time, *source, losses);
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        let installation = &backend.installation;
        match self.action {
            Action::List { json: true } => {
                println!("{:#}", serde_json::json!(installation.recoveries()?));
            }
            Action::List { json: false } => installation.recoveries()?.iter().for_each(print),
            Action::Acknowledge => installation.acknowledge_recoveries()?.iter().for_each(print),
        }
        Ok(())
    }
}
