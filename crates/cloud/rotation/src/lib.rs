//! Carries out a rotation of the credentials, in the order of [`order`].
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod catch_up;
mod files;
pub mod order;
mod steps;
mod store;

use std::path::Path;

use crate::order::{Stage, Step};
use casemate_control_plane::{CredentialsFile, HostingConfig, RotationStage};
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::recovery_key::new_key::KeyOptions;
use casemate_restore_rules::{Ending, Fact};

pub use self::files::NextKey;
pub use self::steps::{Steps, replace_secrets_key};
use casemate_installation::report::Report;

/// It begins no rotation if one is under way, or with `resume`.
pub fn run(steps: &Steps<'_>, resume: bool, new_key: NextKey<'_>) -> Result<()> {
    let Backend { config, installation, .. } = steps.backend;
    let report = steps.report;
    if resume && installation.credentials.backup_keys()?.retired_seeds.is_empty() {
        report.failure_means(Ending::Refused);
        return Err("no rotation has begun in these credentials".into());
    }

    if resume || installation.credentials.rotation_stage().is_some() {
        new_key.options.check_fulfilled(&CredentialsFile::read(&config.hsms)?.backup_keys()?)?;
        report.note("Continuing an earlier rotation. For a leak since then, run another.");
        files::name_key(&config.hsms, report)?;
    } else {
        begin(steps, new_key)?;
        report.note("Added new secrets to the credentials.");
    }

    roll(steps, new_key).context(
        "the rotation is not complete; continue it with `casemate-cloud rotate credentials --resume`",
    )?;
    steps.list_not_replaced()
}

/// A caller that resumed a rotation which has not begun would finish the one before it instead.
/// So the credentials file decides whether a failure has changed anything.
fn begin(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
    let Backend { config, installation, .. } = steps.backend;
    let before = installation.credentials.fingerprint();

    let ready = check_ready(steps).context("nothing was changed");
    ready.and_then(|()| advance(steps, new_key)).inspect_err(|_| {
        if CredentialsFile::read(&config.hsms).is_ok_and(|it| it.fingerprint() == before) {
            steps.report.failure_means(Ending::Refused);
        }
    })
}

fn check_ready(steps: &Steps<'_>) -> Result<()> {
    steps.check_no_lost_writes()?;
    steps.await_front_ends()?;
    Ok(steps.backend.installation.rotation.check_versions()?)
}

fn roll(steps: &Steps<'_>, new_key: NextKey<'_>) -> Result<()> {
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

/// Writes the next stage, or asks the operator to do that where the original is.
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

/// `rotate credentials --advance`.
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

/// `rotate recovery-key`.
pub fn replace_recovery_key(
    hsms: &HostingConfig,
    options: &KeyOptions,
    file: &Path,
    report: &Report,
) -> Result<()> {
    // A killed rotation may have left its key without a name. Backups need that key, and the
    // credentials are about to forget its file.
    files::name_key(hsms, report)?;

    let key = report.progress.above(|| options.rotate(hsms, file))?;
    report.note(key.describe("the new recovery key"));
    report.note("Give every front end the new credentials and restart it.");
    report.note("Keep the old key as long as backups from before that remain.");
    Ok(())
}
