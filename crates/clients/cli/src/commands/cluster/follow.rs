//! `casemate cluster backup --follow`.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

use casemate_sdk::admin::backup::{BackupFollower, Created, Step};
use casemate_sdk::admin::{AdminError, Refusal};
use serde_json::json;

use crate::error::Result;
use crate::output::Output;

const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Runs until the login is rejected. Every other failure is waited out.
pub(super) fn follow(
    mut follower: BackupFollower,
    heartbeat: Option<&Path>,
    output: &Output,
) -> Result {
    let (mut pause, mut warned) = (INTERVAL, None);
    loop {
        let started = SystemTime::now();
        let step = follower.step();
        pause = match &step {
            // Each attempt may download a full backup.
            Err(AdminError::Io { .. } | AdminError::Invalid(_)) => {
                RETRY_INTERVAL_MAX.min(pause * 2)
            }
            _ => INTERVAL,
        };
        let warning = match step {
            Ok(Step::Full(created)) => {
                report(created, output);
                None
            }
            Ok(Step::Increment { path, sequence, bytes }) => {
                if output.is_json() {
                    let path = path.display().to_string();
                    output.result("", json!({ "path": path, "link": sequence, "bytes": bytes }));
                }
                None
            }
            Ok(Step::AwaitingFeatureLevel) => Some(
                "backing up only once a day until `casemate cluster raise-feature-level` allows increments".to_owned(),
            ),
            Ok(_) => None,
            Err(error) if rejects_login(&error) => return Err(error.into()),
            Err(error) => Some(format!("the backup is falling behind: {error}; retrying")),
        };
        // A step without a warning has stored every write from before its start.
        let warning = warning.or_else(|| touch(heartbeat?, started).err());
        if warning != warned {
            output.warning(warning.as_deref().unwrap_or("the backup has caught up"));
            warned = warning;
        }
        std::thread::sleep(pause);
    }
}

/// Sets a file's modification time, and creates the file if it is missing.
fn touch(path: &Path, time: SystemTime) -> std::result::Result<(), String> {
    let file = File::options().write(true).create(true).truncate(false).open(path);
    file.and_then(|file| file.set_modified(time)).map_err(|cause| {
        format!("cannot update the heartbeat {}: {cause}; the backup continues", path.display())
    })
}

/// Prints where a full backup was written.
pub(super) fn report(created: Created, output: &Output) {
    let Created { path, bytes, recipients, removed, .. } = created;
    let path = path.display().to_string();
    let removed: Vec<String> = removed.iter().map(|path| path.display().to_string()).collect();
    let text = format!("{path}: {} KiB, encrypted for {}", bytes >> 10, recipients.join(", "));
    let data =
        json!({ "path": path, "bytes": bytes, "recipients": recipients, "removed": removed });
    output.result(&text, data);
}

/// Retrying would not help, and could lock the user.
fn rejects_login(error: &AdminError) -> bool {
    matches!(
        error.refusal(),
        Some(
            Refusal::PasswordIncorrect
                | Refusal::PasswordLength
                | Refusal::UserLocked
                | Refusal::RoleRefused
        )
    )
}
