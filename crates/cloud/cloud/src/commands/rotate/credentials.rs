//! `rotate credentials`: replaces every secret in the credentials file. This file has the
//! arguments, and the `casemate-rotation` crate does the work.

use std::path::{Path, PathBuf};
use std::time::Duration;

use casemate_installation::Backend;
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::files::hold_pid_file;
use casemate_installation::recovery_key::piped_shares;
use casemate_restore_rules::Operation;
use casemate_rotation::{NextKey, Steps, catch_up};

use crate::commands::arguments::NewKeyArguments;
use crate::commands::outcome::Output;

#[derive(clap::Args)]
pub(crate) struct RotateCredentials {
    /// Where to write the new recovery key, or where it is by now (- for standard input) [default: recovery-NUMBER.key]
    #[arg(long, value_name = "FILE", conflicts_with = "recipient")]
    new_key: Option<PathBuf>,
    #[command(flatten)]
    key: NewKeyArguments,
    /// Finish the last rotation, and do not begin another
    #[arg(long, group = "part")]
    resume: bool,
    /// Finish although this is left, as an earlier run has named it; may be repeated
    #[arg(long = "ignore", value_name = "NAME")]
    ignored: Vec<String>,
    /// How long to wait for a step that makes no progress
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u64,
    /// Only change the credentials file, as a run with a read-only copy of it has asked
    #[arg(long, value_name = "STATE", group = "part")]
    advance: Option<String>,
    /// Only move a database or service cluster from before a rotation to the current credentials
    #[arg(long, group = "part", conflicts_with_all = ["new_key", "NewKeyArguments"])]
    catch_up: bool,
    #[command(flatten)]
    pub(in crate::commands) output: Output,
}

impl RotateCredentials {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let file = self.new_key.as_deref();
        let continues = self.resume || self.advance.is_some();
        let piped = file.filter(|_| continues).map(piped_shares).transpose()?.unwrap_or_default();
        let new_key = NextKey { file, piped: &piped, options: &self.key.options() };

        if let Some(state) = &self.advance {
            let hsms = Config::load(config_file)?.hsms;
            return self.output.run(config_file, Operation::RotatePart, |report| {
                casemate_rotation::advance_file(&hsms, state, new_key, report)
            });
        }

        let backend = Backend::open(config_file)?;
        let _lock = hold_pid_file(
            &backend.config.hsms.directory.join("rotate-credentials.pid"),
            "a rotation is in progress; wait for it, or stop it and continue with --resume",
        )?;

        let operation = if self.catch_up {
            Operation::RotatePart
        } else if self.resume && !casemate_rotation::is_in_progress(&backend) {
            Operation::ResumeNothing
        } else {
            Operation::Rotate
        };
        self.output.run(config_file, operation, |report| {
            let steps =
                Steps::new(&backend, &self.ignored, Duration::from_secs(self.timeout), report);
            match operation {
                Operation::RotatePart => catch_up::run(&steps),
                Operation::ResumeNothing => casemate_rotation::check_finished(&steps, new_key),
                _ => casemate_rotation::run(&steps, self.resume, new_key),
            }
        })
    }
}
