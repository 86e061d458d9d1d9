//! Writes the next stage of the credentials file, and the new recovery key.
//!
//! The key gets its name only once the credentials use it, so a kill neither loses a key that is in
//! use nor leaves one that looks as if it were.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use casemate_control_plane::{CredentialsFile, HostingConfig};
use casemate_sdk::admin::backup::RecoveryKey;
use nix::fcntl::renameat;
use nix::unistd::{AccessFlags, access};

use crate::backup::recovery_key;
use crate::error::{Context as _, Result};
use crate::recovery::report::Report;
use crate::service_user::{with_operators_files, with_roots_files};

/// The public key comes first, because the private key's name marks the end.
const EXTENSIONS: [&str; 2] = ["pub", "key"];

/// Whether this process can replace the credentials file.
pub(super) fn can_advance(hsms: &HostingConfig) -> Result<bool> {
    let file = std::path::absolute(hsms.credentials_file())?;
    Ok(access(&file.with_file_name(""), AccessFlags::W_OK).is_ok())
}

/// Begins a rotation or enters its next stage, if the file has the fingerprint `from`.
pub(super) fn advance(
    hsms: &HostingConfig,
    from: &str,
    new_key: Option<&Path>,
    report: &Report,
) -> Result<()> {
    name_key(hsms, report)?;
    let mut credentials = CredentialsFile::read(hsms)?;
    let (found, path) = (credentials.fingerprint(), hsms.credentials_file());
    if found != from {
        let path = path.display();
        return Err(format!(
            "{path} is in state {found}, and not in {from}: the front ends use another file"
        )
        .into());
    }
    match credentials.new_key_file() {
        Some(written) => {
            check_key_exists(&credentials, written, new_key)?;
            credentials.advance_rotation()?;
        }
        None => begin(&mut credentials, new_key).context("nothing was changed")?,
    }
    with_operators_files(|| Ok(credentials.write(hsms)?))?;
    name_key(hsms, report)
}

/// Every new backup needs this key.
fn check_key_exists(
    credentials: &CredentialsFile,
    written: &Path,
    given: Option<&Path>,
) -> Result<()> {
    let in_use = credentials.backup_keys()?.recovery_public_key;
    let fits = |file| recovery_key::read(file).is_ok_and(|it| it.recipient("").key == in_use);
    if given.into_iter().chain([written]).any(fits) {
        return Ok(());
    }
    Err(format!(
        "{} does not hold the new recovery key, without which no new backup opens: name the key with \
         --new-key; if it is lost, first run `casemate-cloud rotate recovery-key --new-key \
         recovery-new.key` and restart the front ends",
        given.unwrap_or(written).display()
    )
    .into())
}

fn pending(file: &Path, extension: &str) -> PathBuf {
    file.with_extension(format!("pending.{extension}"))
}

fn begin(credentials: &mut CredentialsFile, file: Option<&Path>) -> Result<()> {
    let in_use = credentials.backup_keys()?;
    let default = PathBuf::from(format!("recovery-{}.key", in_use.retired_seeds.len() + 2));
    let file = std::path::absolute(file.unwrap_or(&default))?;
    if file.extension().is_none_or(|extension| extension != "key") {
        return Err("the recovery key's file name must end in .key".into());
    }
    if let Some(taken) =
        ["key", "pub"].map(|it| file.with_extension(it)).iter().find(|it| it.exists())
    {
        return Err(format!("{} exists: choose another --new-key", taken.display()).into());
    }
    let (key, private) = (RecoveryKey::generate()?, pending(&file, "key"));
    if recovery_key::read(&private)
        .is_ok_and(|it| it.recipient("").key == in_use.recovery_public_key)
    {
        let private = private.display();
        return Err(format!("{private} is the current recovery key: move it away").into());
    }
    for unused in EXTENSIONS.map(|it| pending(&file, it)).iter().filter(|it| it.exists()) {
        with_roots_files(|| fs::remove_file(unused).context(unused.display()))?;
    }
    credentials.begin_rotation(&key.recipient("operator").key, &file)?;
    recovery_key::write(&key, &private, &credentials.backup_keys()?)?;
    Ok(File::open(file.with_file_name(""))?.sync_all()?)
}

/// The service's user can change the path in the credentials, so its directory is resolved only once.
fn rename_within_directory(from: &Path, to: &Path) -> Result<()> {
    let directory = File::open(to.with_file_name(""))?;
    let [from, to] = [from, to].map(|it| it.file_name().unwrap_or_default());
    Ok(renameat(&directory, from, &directory, to)?)
}

/// Gives the key of the rotation that is under way its name, unless an earlier run has.
pub(super) fn name_key(hsms: &HostingConfig, report: &Report) -> Result<()> {
    let credentials = CredentialsFile::read(hsms)?;
    let Some(file) = credentials.new_key_file().filter(|it| pending(it, "key").exists()) else {
        return Ok(());
    };
    for extension in EXTENSIONS {
        let (from, to) = (pending(file, extension), file.with_extension(extension));
        if from.exists() && to.exists() {
            return Err(format!("{} is in the way of {}", to.display(), from.display()).into());
        } else if from.exists() {
            with_roots_files(|| rename_within_directory(&from, &to)).context(to.display())?;
        }
    }
    report.note(format!("Wrote the new recovery key to {}. New backups need it.", file.display()));
    Ok(())
}
