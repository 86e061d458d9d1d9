//! Rotates an installation's credentials, its recovery key and its secrets key.
//!
//! In `docs/internals/backup-and-restore.md`, this crate stands beside the three paths. A rotation
//! changes the keys with which "The path of a write" signs and encrypts, and so starts a new
//! generation. "The path of a restore" and "The path of a merge" call [`catch_up`] when they bring
//! back a state from before a rotation.
//!
//! A rotation of the credentials passes through stages, so that the front ends keep serving while
//! it runs. [`order`] lists the steps of each stage, [`Steps`] carries them out, and `files` writes
//! the next stage to the credentials file.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod catch_up;
mod files;
pub mod order;
mod steps;
mod store;

use std::fs;
use std::path::{Path, PathBuf};

use crate::order::{Stage, Step};
use casemate_control_plane::{CredentialsFile, HostingConfig, NAME_RECOVERY_KEY, RotationStage};
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::recovery_key::in_store;
use casemate_installation::recovery_key::new_key::KeyOptions;
use casemate_restore_rules::{Ending, Fact};

pub use self::files::NextKey;
pub use self::steps::{Steps, replace_secrets_key};
use casemate_installation::report::Report;

const NOT_COMPLETE: &str =
    "the rotation is not complete; continue it with `casemate-cloud rotate credentials --resume`";

/// The file that exists while a rotation that has run on this machine has not reported its end. The
/// credentials cannot tell that, because their last stage is written before it is distributed.
fn unfinished_file(backend: &Backend) -> PathBuf {
    backend.config.hsms.directory.join("rotate-credentials.unfinished")
}

/// Whether `--resume` has a rotation to continue.
#[must_use]
pub fn is_in_progress(backend: &Backend) -> bool {
    backend.installation.credentials.rotation_stage().is_some() || unfinished_file(backend).exists()
}

/// Runs `rotate credentials --resume` when no rotation is in progress. It replaces nothing, but
/// fails if a front end or a daemon still has the secrets from before the last rotation.
pub fn check_finished(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    let hsms = &steps.backend.config.hsms;
    check_has_begun(steps)?;
    new_key.options.check_fulfilled(&CredentialsFile::read(hsms)?.backup_keys()?)?;
    files::name_key(hsms, steps.report)?;

    steps.await_front_ends().and_then(|()| steps.await_daemons()).context(NOT_COMPLETE)?;
    steps.list_not_replaced()
}

fn check_has_begun(steps: &Steps<'_>) -> Result<()> {
    if steps.backend.installation.credentials.backup_keys()?.retired_seeds.is_empty() {
        steps.report.failure_means(Ending::Refused);
        return Err("no rotation has begun in these credentials".into());
    }
    Ok(())
}

/// Runs `rotate credentials` to its end. If a rotation is under way, or if `resume` is set, it
/// continues that rotation instead of beginning a new one.
pub fn run(steps: &Steps<'_>, resume: bool, new_key: NextKey<'_>) -> Result<()> {
    let Backend { config, installation, .. } = steps.backend;
    let report = steps.report;
    if resume {
        check_has_begun(steps)?;
    }

    if resume || installation.credentials.rotation_stage().is_some() {
        new_key.options.check_fulfilled(&CredentialsFile::read(&config.hsms)?.backup_keys()?)?;

        // The later stages do not use the service clusters' admin.
        let stage = installation.credentials.rotation_stage();
        if matches!(stage, Some(RotationStage::Announced | RotationStage::Moving)) {
            installation.rotation.check_no_quorum().context("the rotation cannot continue")?;
        }

        report.note("Continuing an earlier rotation. For a leak since then, run another.");
        files::name_key(&config.hsms, report)?;
    } else {
        begin(steps, new_key)?;
        report.note("Added new secrets to the credentials.");
    }

    let unfinished = unfinished_file(steps.backend);
    fs::write(&unfinished, "").context(unfinished.display()).context(NOT_COMPLETE)?;
    run_stages(steps, new_key).context(NOT_COMPLETE)?;
    steps.list_not_replaced()?;
    fs::remove_file(&unfinished).context(unfinished.display())
}

/// Begins a rotation.
///
/// After a failure, the credentials file decides whether the command reports that nothing has
/// changed. That matters, because a caller that resumed a rotation which never began would finish
/// the previous one instead.
fn begin(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    let Backend { config, installation, .. } = steps.backend;
    let before = installation.credentials.fingerprint();

    let ready = check_place(steps, new_key)
        .and_then(|()| check_ready(steps).context("nothing was changed"));
    ready.and_then(|()| advance(steps, new_key)).inspect_err(|_| {
        if CredentialsFile::read(&config.hsms).is_ok_and(|it| it.fingerprint() == before) {
            steps.report.failure_means(Ending::Refused);
        }
    })
}

/// Fails if the new key would be written into the backup store. Without a name, it is written to the
/// working directory.
fn check_place(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    if !new_key.options.is_generated() {
        return Ok(());
    }
    let file = new_key.file.unwrap_or_else(|| Path::new("recovery-NUMBER.key"));
    in_store::check_outside(steps.backend.config.backup.as_ref(), file)
}

fn check_ready(steps: &Steps<'_>) -> Result<()> {
    steps.check_no_lost_writes()?;
    steps.await_front_ends()?;

    let rotation = &steps.backend.installation.rotation;
    rotation.check_versions()?;
    rotation.check_no_quorum()?;
    Ok(rotation.check_admin_logins()?)
}

/// Runs the steps of each remaining stage, once every front end has reached that stage.
fn run_stages(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    let mut previous = None;
    while previous != Some(Stage::Finished) {
        steps.await_front_ends()?;
        let stage = match steps.backend.installation.credentials.rotation_stage() {
            Some(RotationStage::Announced) => Stage::Announced,
            Some(RotationStage::Moving) => Stage::Moving,
            Some(RotationStage::Retired) => Stage::Retired,
            None => Stage::Finished,
        };

        for step in order::steps(stage, previous.replace(stage)) {
            match step {
                Step::Say(text) => steps.report.note(text),
                Step::CheckHosts => steps.check_hosts()?,
                Step::MoveSecrets => steps.move_secrets()?,
                Step::AwaitShipped => store::await_shipped(steps, store::Streams::Own)?,
                Step::CheckNoLostWrites => steps.check_no_lost_writes()?,
                Step::AuthenticateRecords => steps.authenticate_records()?,
                Step::AwaitTheRest => steps.await_the_rest()?,
                Step::Advance => advance(steps, new_key)?,
            }
        }
    }
    Ok(())
}

/// Writes the next stage to the credentials file. If that file is a read-only copy, it fails, and
/// tells the operator to advance the original.
fn advance(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    let Backend { config, installation, .. } = steps.backend;
    let state = installation.credentials.fingerprint();
    if !files::can_advance(&config.hsms)? {
        let begins = installation.credentials.rotation_stage().is_none();
        let options = if begins { new_key.options.words() } else { String::new() };
        let what = &format!(
            "run `casemate-cloud rotate credentials --advance {state}{options}` on the original, in its \
             directory, and give the changed file to every front end"
        );
        steps.report.add(Fact::Leftover { name: "credentials", what, needs_config: false });
        return Err(format!("{} is read-only", config.hsms.credentials_file().display()).into());
    }

    files::advance(&config.hsms, &state, new_key, steps.report)?;
    Ok(installation.credentials.reload()?)
}

/// Runs `rotate credentials --advance`, which writes only the next stage of the credentials file.
pub fn advance_file(
    hsms: &HostingConfig,
    state: &str,
    new_key: NextKey<'_>,
    report: &Report,
) -> Result<()> {
    files::advance(hsms, state, new_key, report)?;
    report.note(format!(
        "Give {} to every front end, and run `casemate-cloud rotate credentials --resume` on one of them.",
        hsms.credentials_file().display()
    ));
    Ok(())
}

/// Runs `rotate recovery-key`, which replaces only the recovery key.
pub fn replace_recovery_key(
    hsms: &HostingConfig,
    options: &KeyOptions,
    file: &Path,
    report: &Report,
) -> Result<()> {
    // A killed rotation may have left its key under the temporary name. Backups need that key, and
    // the credentials are about to forget where it is, so it is renamed first.
    files::name_key(hsms, report)?;

    let key = report.progress.above(|| options.rotate(hsms, file))?;
    report.note(key.describe("the new recovery key"));
    report.note("Give every front end the new credentials and restart it.");
    if hsms.pool_key_sha256.is_some() {
        report.note(format!("To let the clusters accept it, {NAME_RECOVERY_KEY}."));
    }
    report.note("Keep the old key as long as backups from before that remain.");
    Ok(())
}
