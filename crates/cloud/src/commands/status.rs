//! `status`.

use std::process::ExitCode;

use serde_json::{Value, json};

use super::arguments::ConfigFile;
use super::spelling;
use crate::backend::Backend;
use crate::backup::empty_database;
use crate::error::{Context as _, Exit, Result};
use crate::health::findings::{self, Severity};
use crate::health::monitor::Monitor;
use crate::health::observation::{Observation, Phase};
use crate::health::{socket, summary};
use crate::shell::Shell;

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
            let mut report = json!({ "findings": findings, "state": seen });
            respell_remedies(&mut report);
            println!("{report:#}");
        } else {
            print!("{}", summary::text(&seen, &findings, &Shell::of(&self.config.path)));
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

/// Programs recognize a remedy by its words, so the JSON keeps the earlier spellings.
fn respell_remedies(value: &mut Value) {
    if value["do"] == "run" {
        let words = value["command"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let words = Vec::from_iter(words);
        if let Some((program, arguments)) = words.split_first() {
            value["command"] = json!([vec![*program], spelling::earlier(arguments)].concat());
        }
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(respell_remedies);
    } else if let Value::Object(members) = value {
        members.values_mut().for_each(respell_remedies);
    }
}

#[cfg(test)]
mod tests {
    use casemate_control_plane::Remedy;

    use super::*;

    #[test]
    fn the_json_of_a_remedy_is_as_released() {
        let merge = Remedy::run(&["restore", "merge"]).with_recovery_key();
        let mut report = json!({ "findings": [{ "remedy": [Remedy::StopFrontEnds, merge] }] });
        respell_remedies(&mut report);
        let command = ["casemate-cloud", "restore", "--merge", "--recovery-key", "RECOVERY_KEY"];
        let released = json!([{ "do": "stop_front_ends" }, { "do": "run", "command": command }]);
        assert_eq!(report["findings"][0]["remedy"], released);
    }
}
