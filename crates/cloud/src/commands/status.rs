//! `status`.

use std::process::ExitCode;

use serde_json::json;

use super::ConfigFile;
use crate::backend::Backend;
use crate::backup::empty_database;
use crate::error::{Context as _, Exit, Result};
use crate::health::findings::{self, Severity};
use crate::health::monitor::Monitor;
use crate::health::observation::{Observation, Phase};
use crate::health::{socket, summary};

#[derive(clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    config: ConfigFile,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Status {
    /// Exits with 1 if a finding is worse than a warning.
    pub(super) fn run(self) -> Result<ExitCode> {
        let seen = self.observe()?;
        let findings = findings::of(&seen);
        if self.json {
            println!("{:#}", json!({ "findings": findings, "state": seen }));
        } else {
            print!("{}", summary::text(&seen, &findings));
        }
        Ok(u8::from(findings.iter().any(|it| it.severity != Severity::Warning)).into())
    }

    fn observe(&self) -> Result<Observation> {
        let config = Backend::load_config(&self.config.path)?;
        if let Some(seen) = socket::ask(&config).context("the front end does not answer")? {
            return Ok(seen);
        }
        let monitor = Monitor::new(&config, Phase::NotRunning);
        let _backend = match Backend::open_even_if_handed_over(&self.config.path) {
            Ok(backend) => {
                monitor.poll_once(&backend);
                let restore = empty_database::needed_restore(&backend).unwrap_or_default();
                let hand_over =
                    backend.installation.hand_over().unwrap_or_default().map(|it| it.stage);
                monitor.update(|seen| (seen.needed_restore, seen.hand_over) = (restore, hand_over));
                Some(backend)
            }
            Err(error) if matches!(crate::error::exit_of(&error), Exit::Failed) => {
                monitor.update(|seen| seen.database.failure = Some(error.to_string()));
                None
            }
            Err(error) => return Err(error),
        };
        Ok(monitor.observe())
    }
}
