//! The credentials' part of a merge: updates a credentials file that is missing, or that lacks a
//! rotation which the store has.

use casemate_backup::{Archive, FILES, Files};
use casemate_control_plane::CredentialsFile;
use casemate_installation::backup::continuity::{credentials_in, version_of};
use casemate_installation::backup::installation_files::{CREDENTIALS, Locations};
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::service_user::with_operators_files;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_secrets::Kind;

use casemate_installation::report::Report;

/// How many of the newest chains of the `files` stream are searched for a later rotation.
const CHAINS_MAX: usize = 64;

/// Returns the updated files if the store has later credentials than this machine.
///
/// It takes only credentials whose recovery key the operator has passed. Otherwise the later
/// backups could depend on a key that is lost.
pub(super) fn find_later(
    config: &Config,
    archive: &mut Archive,
    keys: &[RecoveryKey],
) -> Result<Option<Files>> {
    let locations = Locations::of(config);
    let path = config.hsms.credentials_file();
    let is_present = CredentialsFile::exists(&config.hsms) && path.metadata()?.len() > 0;
    let mut own = is_present.then(|| locations.read()).transpose()?;
    let mut is_behind = false;

    for tip in archive.tips(FILES, CHAINS_MAX)? {
        let Some(mut stored) = archive.files(&tip)? else { continue };
        let later = credentials_in(&stored)?;
        let version = version_of(&stored)?;
        let is_held = |key: &Vec<u8>| keys.iter().any(|it| it.recipient("").key == *key);
        if !later.recovery_keys()?.first().is_some_and(is_held) {
            continue;
        }

        if let Some(own) = &own {
            let mut credentials = credentials_in(own)?;
            if credentials
                .recovery_keys()?
                .iter()
                .all(|it| !later.recovery_keys().is_ok_and(|all| all.contains(it)))
            {
                return Err(format!(
                    "{} and the backup store belong to different installations",
                    path.display()
                )
                .into());
            }
            if !version_of(own)?.lacks(version) {
                continue;
            }
            credentials.catch_up(later)?;
            stored.0.insert(CREDENTIALS.into(), credentials.encode()?);
        }
        own = Some(stored);
        is_behind = true;
    }

    let own =
        own.ok_or("there are no credentials, and the store has none for this recovery key")?;
    Ok(is_behind.then_some(own))
}

/// Writes the files that `find_later` has returned, the credentials first.
pub(super) fn write(config: &Config, files: &Files, report: &Report) -> Result<()> {
    let locations = Locations::of(config);
    let path = config.hsms.credentials_file();
    let content = files.0.get(CREDENTIALS).ok_or("the backup has no credentials")?;

    with_operators_files(|| Ok(casemate_secrets::write(&path, Kind::Credentials, content)?))
        .context(
            "the store has later credentials, which `casemate-cloud backup extract-credentials \
         /dev/shm/extracted` writes into the directory of that name",
        )?;
    with_operators_files(|| locations.write(files))?;

    report.note(format!(
        "Took the store's credentials. Give {} to every front end, and restart it.",
        path.display()
    ));
    Ok(())
}
