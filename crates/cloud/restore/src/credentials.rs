//! Keeps a restore to an earlier point from undoing a rotation of the credentials.
//!
//! The restore point has the credentials of its own time, which may have leaked since. So the newer
//! recovery key and secrets are taken from the later generations in the store.

use casemate_backup::{Archive, Plan};
use casemate_control_plane::ActiveCredentials;
use casemate_crypto::digest::sha256;
use casemate_installation::backup::continuity::credentials_in;
use casemate_installation::backup::installation_files::CREDENTIALS;
use casemate_installation::error::Result;
use casemate_installation::recovery_key;
use casemate_sdk::admin::backup::RecoveryKey;

use casemate_installation::report::Report;

const KEY_NOT_PASSED: &str = "You did not pass the recovery key for which new backups are encrypted. \
    If it is lost, run `casemate-cloud rotate recovery-key --new-key /dev/shm/recovery-new.key`.";
const RETIRED_KEY: &str = "the recovery key was rotated after this point, and the store does not \
    reveal the newer key, so a retired one is in use: run `casemate-cloud rotate recovery-key --new-key /dev/shm/recovery-new.key`";
const RETIRED_SECRETS: &str = "the credentials were rotated after this point, so retired ones are \
    in use: restore again and also pass the newest recovery key, or else choose another \
    `backup.url` and run `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`";

/// The result of bringing a restore point's credentials up to date.
#[derive(Clone, Copy)]
pub(crate) struct CaughtUp {
    /// A warning if the store shows a later rotation whose keys could not be read.
    pub(crate) warning: Option<&'static str>,
    /// Set if the restore point uses secrets that are now retired. Holds the oldest version of the
    /// secrets that it uses, and whether its records have MACs.
    retired: Option<(usize, bool)>,
}

impl CaughtUp {
    /// Lets this process accept the retired secrets that the restored database and service clusters
    /// may still use.
    pub(crate) fn accept(self, credentials: &ActiveCredentials) -> Result<()> {
        if let Some((oldest, has_macs)) = self.retired {
            credentials.accept_retired_records(oldest, has_macs);
        }
        // Retired logins are always accepted, because the best copy of a cluster can be older than
        // the restore point.
        Ok(credentials.accept_retired_logins()?)
    }

    pub(crate) const fn has_retired_secrets(self) -> bool {
        self.retired.is_some()
    }
}

/// Applies the rotations after the restore point to the credentials in `plan`.
pub(crate) fn catch_up(
    plan: &mut Plan,
    archive: &mut Archive,
    keys: &[RecoveryKey],
    report: &Report,
) -> Result<CaughtUp> {
    let mut credentials = credentials_in(&plan.files)?;
    let before = credentials.encode()?;
    let old_keys = credentials.recovery_keys()?;
    let oldest = credentials.oldest_in_use();
    let has_macs = credentials.has_record_macs();

    let later = archive.later_keys(plan.generation)?;
    for generation in &later {
        if let Some(key) = &generation.recovery_key {
            credentials.use_recovery_key(key)?;
        }
        // Credentials that do not parse are skipped: the restore may be meant to undo a broken
        // file.
        if let Some(Ok(newer)) = generation.files.as_ref().map(credentials_in) {
            credentials.catch_up(newer)?;
        }
    }

    let after = credentials.encode()?;
    let new_keys = credentials.recovery_keys()?;
    if after != before {
        plan.files.0.insert(CREDENTIALS.into(), after);
    }

    if new_keys != old_keys {
        report.note("The recovery key was rotated after this point. The newer key stays in use.");
    }
    // A point from just after a rotation is still encrypted for the former key, although its
    // credentials already name the new one. So this does not depend on the comparison above.
    if !keys.iter().any(|key| new_keys.first() == Some(&key.recipient("").key)) {
        report.note(KEY_NOT_PASSED);
    }

    let is_known =
        |fingerprint: &str| new_keys.iter().any(|key| hex::encode(sha256(&[key])) == fingerprint);
    let signer = recovery_key::identity_of(&credentials.backup_keys()?).signer();
    let warning = if archive.claimant(None)?.is_some_and(|newest| newest != signer) {
        Some(RETIRED_SECRETS)
    } else {
        later.last().filter(|newest| !is_known(&newest.fingerprint)).map(|_| RETIRED_KEY)
    };

    let retired = (oldest < credentials.oldest_in_use()).then_some((oldest, has_macs));
    Ok(CaughtUp { warning, retired })
}
