//! `rotate-credentials`.
//!
//! ```text
//! announced   new recovery key and backup signer; front ends accept the other new secrets
//! moving      front ends use them; the records, service clusters and their keys follow
//! retired     nothing accepts the old ones; daemons, hosts and key stores follow
//! ```
//!
//! The stage is in the credentials file, and a run repeats the whole of it. It takes no step for
//! done on the word of the database, to which a thief may have written.

pub(super) mod catch_up;
mod files;
mod steps;
mod store;

use std::path::PathBuf;
use std::time::Duration;

use casemate_control_plane::RotationStage;

use self::steps::Steps;
use super::ConfigFile;
use crate::backend::Backend;
use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::files::hold_pid_file;

#[derive(clap::Args)]
pub(crate) struct RotateCredentials {
    #[command(flatten)]
    config: ConfigFile,
    /// Where to write the new recovery key [default: recovery-NUMBER.key]
    #[arg(long, value_name = "FILE")]
    new_key: Option<PathBuf>,
    /// Finish the last rotation, and do not begin another
    #[arg(long, group = "part", conflicts_with = "new_key")]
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
    #[arg(long, group = "part", conflicts_with = "new_key")]
    catch_up: bool,
}

impl RotateCredentials {
    pub(super) fn run(self) -> Result<()> {
        if let Some(state) = &self.advance {
            let hsms = Config::load(&self.config.path)?.hsms;
            files::advance(&hsms, state, self.new_key.as_deref())?;
            println!(
                "Give {} to every front end, and run `casemate-cloud rotate-credentials --resume` \
                 on one of them.",
                hsms.credentials_file().display()
            );
            return Ok(());
        }
        let backend = Backend::open(&self.config.path)?;
        let _lock = hold_pid_file(&backend.config.hsms.directory.join("rotate-credentials.pid"))?;
        let steps = Steps::new(&backend, &self.ignored, Duration::from_secs(self.timeout));
        if self.catch_up {
            return catch_up::run(&steps);
        }
        self.begin(&steps)?;
        self.roll(&steps).context(
            "the rotation is not complete; continue it with `casemate-cloud rotate-credentials --resume`",
        )?;
        steps.report()?;
        println!("The rotation is complete.");
        println!("Move the new recovery key offline: every restore needs it now.");
        println!("Keep the old one as long as backups from before remain.");
        Ok(())
    }

    /// It begins no rotation if one is under way.
    fn begin(&self, steps: &Steps<'_>) -> Result<()> {
        let Backend { config, installation, .. } = steps.backend;
        if self.resume && installation.backup_keys_in_use()?.retired_seeds.is_empty() {
            return Err("no rotation has begun in these credentials".into());
        }
        if self.resume || installation.rotation_stage().is_some() {
            println!("Continuing an earlier rotation. For a leak since then, run another.");
            return files::name_key(&config.hsms);
        }
        let check = || {
            steps.check_no_lost_writes()?;
            steps.await_front_ends()?;
            Result::Ok(installation.check_rotation()?)
        };
        check().context("nothing was changed")?;
        self.advance(steps.backend)?;
        println!("Added new secrets to the credentials.");
        Ok(())
    }

    fn roll(&self, steps: &Steps<'_>) -> Result<()> {
        let mut has_checked = false;
        loop {
            steps.await_front_ends()?;
            match steps.backend.installation.rotation_stage() {
                Some(RotationStage::Announced) => {
                    println!("Every front end accepts the new secrets.");
                }
                Some(RotationStage::Moving) => {
                    println!("Every front end uses the new secrets.");
                    steps.move_secrets()?;
                    // A backup with the next stage must not have records or logins of this one.
                    store::await_shipped(steps, store::Streams::Own)?;
                    steps.check_no_lost_writes()?;
                    steps.authenticate_records()?;
                }
                Some(RotationStage::Retired) => {
                    println!("No front end accepts the old secrets.");
                    steps.await_the_rest()?;
                    has_checked = true;
                }
                None if has_checked => return store::await_shipped(steps, store::Streams::Own),
                // This run has yet to learn what was left out.
                None => return steps.await_the_rest(),
            }
            self.advance(steps.backend)?;
        }
    }

    /// Writes the next stage, or asks the operator to do that where the original is.
    fn advance(&self, Backend { config, installation, .. }: &Backend) -> Result<()> {
        let state = installation.credentials_fingerprint();
        if !files::can_advance(&config.hsms)? {
            println!(
                "left credentials: run `casemate-cloud rotate-credentials --advance {state}` where \
                 you keep the original, and give the changed file to every front end"
            );
            return Err(format!("{} is read-only", config.hsms.credentials_file().display()).into());
        }
        files::advance(&config.hsms, &state, self.new_key.as_deref())?;
        Ok(installation.reload_credentials()?)
    }
}
