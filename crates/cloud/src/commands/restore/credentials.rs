//! Keeps the current recovery key in use when the restore point is older than its rotation.

use casemate_backup::{Archive, Files, Plan};
use casemate_control_plane::RestoredCredentials;
use casemate_crypto::digest::sha256;
use casemate_sdk::admin::backup::RecoveryKey;

use crate::backup::installation_files::CREDENTIALS;
use crate::error::Result;

fn credentials_in(files: &Files) -> Result<RestoredCredentials> {
    let content = files.0.get(CREDENTIALS).ok_or("the backup has no credentials")?;
    Ok(RestoredCredentials::parse(content)?)
}

/// Applies later rotations to the plan's credentials. Returns `false` if the store has seen a
/// recovery key that it does not reveal, so that a retired one stays in use.
pub(super) fn catch_up(
    plan: &mut Plan,
    archive: &mut Archive,
    keys: &[RecoveryKey],
) -> Result<bool> {
    let mut credentials = credentials_in(&plan.files)?;
    let (before, old_keys) = (credentials.encode()?, credentials.recovery_keys()?);
    let later = archive.later_keys(plan.generation)?;
    for generation in &later {
        generation
            .recovery_key
            .as_ref()
            .map(|key| credentials.use_recovery_key(key))
            .transpose()?;
        // The restore may be meant to undo a broken file.
        if let Some(Ok(newer)) = generation.files.as_ref().map(credentials_in) {
            credentials.catch_up(newer)?;
        }
    }
    let (after, new_keys) = (credentials.encode()?, credentials.recovery_keys()?);
    if after != before {
        plan.files.0.insert(CREDENTIALS.into(), after);
    }
    if new_keys != old_keys {
        println!("The recovery key was rotated after this point. The newer key stays in use.");
        if !keys.iter().any(|key| new_keys.first() == Some(&key.recipient("").key)) {
            println!(
                "You did not pass that key. If it is lost, run `casemate-cloud rotate-recovery-key`."
            );
        }
    }
    let is_known =
        |fingerprint: &str| new_keys.iter().any(|key| hex::encode(sha256(&[key])) == fingerprint);
    Ok(later.last().is_none_or(|newest| is_known(&newest.fingerprint)))
}
