//! Writes the next stage of the credentials file, and the new recovery key.
//!
//! The new key is first written under a temporary name, `NAME.pending.key`, and is renamed once the
//! credentials use it. So a killed command neither loses a key that is in use, nor leaves an unused
//! key under the final name.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use casemate_control_plane::{CredentialsFile, HostingConfig, KeyForm};
use casemate_installation::error::{Context as _, Result};
use casemate_installation::recovery_key;
use casemate_installation::recovery_key::new_key::{KeyOptions, NewKey};
use casemate_installation::recovery_key::possible_files;
use casemate_installation::recovery_key::shares;
use casemate_installation::service_user::{
    operators_file_exists, with_operators_files, with_roots_files,
};
use nix::fcntl::renameat;
use nix::unistd::{AccessFlags, access};

use casemate_installation::report::Report;

/// What the command line says of the new recovery key.
#[derive(Clone, Copy)]
pub struct NextKey<'a> {
    /// Where to write the key. When a rotation is resumed, this is where the key is now.
    pub file: Option<&'a Path>,
    /// The shares that have come through `file`, if that is a pipe.
    pub piped: &'a [(PathBuf, shares::Share)],
    /// Whether the key is split into shares, encrypted, or made elsewhere.
    pub options: &'a KeyOptions,
}

/// Whether this process can replace the credentials file.
pub(crate) fn can_advance(hsms: &HostingConfig) -> Result<bool> {
    let file = std::path::absolute(hsms.credentials_file())?;
    Ok(access(&file.with_file_name(""), AccessFlags::W_OK).is_ok())
}

/// Begins a rotation in the credentials file, or enters its next stage. Fails unless the file has
/// the fingerprint `from`.
pub(crate) fn advance(
    hsms: &HostingConfig,
    from: &str,
    new_key: NextKey<'_>,
    report: &Report,
) -> Result<()> {
    name_key(hsms, report)?;

    let mut credentials = read_in_state(hsms, from)?;
    if let Some(written) = credentials.new_key_file() {
        new_key.options.check_fulfilled(&credentials.backup_keys()?)?;
        check_key_exists(&credentials, written, new_key)?;
        credentials.advance_rotation()?;
    } else {
        let key = prepare(&credentials, new_key, report).context("nothing was changed")?;
        // Typing passphrases takes time, in which another command may have changed the file.
        credentials = read_in_state(hsms, from)?;
        begin(&mut credentials, &key).context("nothing was changed")?;
    }

    with_operators_files(|| Ok(credentials.write(hsms)?))?;
    name_key(hsms, report)
}

/// Reads the credentials file, and fails unless its fingerprint is `state`.
fn read_in_state(hsms: &HostingConfig, state: &str) -> Result<CredentialsFile> {
    let credentials = CredentialsFile::read(hsms)?;
    let found = credentials.fingerprint();
    let path = hsms.credentials_file();
    if found != state {
        let path = path.display();
        return Err(format!(
            "{path} is in state {found}, and not in {state}: the front ends use another file"
        )
        .into());
    }
    Ok(credentials)
}

/// Fails unless the new recovery key, or enough of its shares, can still be found, because every
/// new backup needs that key. A key that was made elsewhere was never on this machine, and is not
/// checked.
fn check_key_exists(
    credentials: &CredentialsFile,
    written: &Path,
    NextKey { file: given, piped, .. }: NextKey<'_>,
) -> Result<()> {
    let keys = credentials.backup_keys()?;
    let KeyForm::Files { shares, threshold, encrypted } = keys.recovery_key_form else {
        return Ok(());
    };

    let places = given.into_iter().chain([written]);
    let stored = places.flat_map(|it| recovery_key::shares_at(it, &keys.recovery_public_key));
    let piped = piped.iter().filter(|it| it.1.is_of(&keys.recovery_public_key));
    let found = Vec::from_iter(stored.chain(piped.cloned()));
    if !encrypted {
        // Record where the plaintext key is now, because the operator may have moved it onto the
        // host's disk.
        found.iter().try_for_each(|(file, share)| recovery_key::note(file, *share))?;
    }

    let all = || found.iter().map(|it| it.1);
    let missing = all().next().map_or_else(|| threshold.into(), |it| shares::missing(it, all()));

    let count = match (missing, shares) {
        (0, _) => return Ok(()),
        (_, 1) => String::new(),
        _ => format!(" (missing: {missing} of the {threshold} shares that it needs)"),
    };
    Err(format!(
        "{} does not hold the new recovery key{count}, without which no new backup opens: name the key with \
         --new-key; if it is lost, first run `casemate-cloud rotate recovery-key --new-key \
         /dev/shm/recovery-new.key` and restart the front ends",
        given.unwrap_or(written).display()
    )
    .into())
}

fn pending(file: &Path) -> PathBuf {
    file.with_extension("pending.key")
}

/// Generates or reads the new recovery key, and checks that its files' names are free. It writes
/// nothing.
fn prepare(credentials: &CredentialsFile, new_key: NextKey<'_>, report: &Report) -> Result<NewKey> {
    let in_use = credentials.backup_keys()?;
    let default = PathBuf::from(format!("recovery-{}.key", in_use.retired_seeds.len() + 2));
    let file = match new_key.file.unwrap_or(&default) {
        // `prepare` recognizes and refuses standard output only by this name.
        stream if stream == Path::new(recovery_key::STANDARD_STREAM) => stream.into(),
        file => std::path::absolute(file)?,
    };
    let key = report.progress.above(|| new_key.options.prepare(&file, Some(&in_use)))?;

    let advice =
        if new_key.options.is_generated() { "choose another --new-key" } else { "move it away" };
    match key.obstacle() {
        Some(taken) => Err(format!("{} exists: {advice}", taken.display()).into()),
        None => Ok(key),
    }
}

/// Begins the rotation in `credentials`, in memory only, and writes the key under its temporary
/// name.
fn begin(credentials: &mut CredentialsFile, key: &NewKey) -> Result<()> {
    let file = std::path::absolute(&key.file)?;
    let pending = pending(&file);
    let in_use = credentials.backup_keys()?.recovery_public_key;
    if !recovery_key::shares_at(&pending, &in_use).is_empty() {
        return Err(
            format!("{} is the current recovery key: move it away", pending.display()).into()
        );
    }

    for unused in possible_files(&pending).iter().filter(|it| operators_file_exists(it)) {
        with_roots_files(|| fs::remove_file(unused).context(unused.display()))?;
    }

    credentials.begin_rotation(&key.public_key, key.form, &file)?;
    key.write_as(&pending, &credentials.backup_keys()?)
}

/// Renames a file within the directory of `to`. The directory is resolved only once, because its
/// path comes from the credentials, and the service's user could change where that path leads.
fn rename_within_directory(from: &Path, to: &Path) -> Result<()> {
    let directory = File::open(to.with_file_name(""))?;
    let [from, to] = [from, to].map(|it| it.file_name().unwrap_or_default());
    Ok(renameat(&directory, from, &directory, to)?)
}

/// Renames the new recovery key's files from their temporary names to their final ones. It does
/// nothing if no rotation is under way, or if an earlier run has renamed them.
pub(crate) fn name_key(hsms: &HostingConfig, report: &Report) -> Result<()> {
    let credentials = CredentialsFile::read(hsms)?;
    let Some(file) = credentials.new_key_file() else { return Ok(()) };

    let mut moves =
        Vec::from_iter(possible_files(&pending(file)).into_iter().zip(possible_files(file)));
    moves.retain(|(from, _)| operators_file_exists(from));
    if moves.iter().all(|(from, _)| from.extension().is_some_and(|it| it == "pub")) {
        return Ok(());
    }

    for (from, to) in moves {
        if operators_file_exists(&to) {
            return Err(format!("{} is in the way of {}", to.display(), from.display()).into());
        }
        with_roots_files(|| rename_within_directory(&from, &to)).context(to.display())?;
    }

    let form = credentials.backup_keys()?.recovery_key_form;
    report
        .note(recovery_key::describe("the new recovery key", file, form) + " New backups need it.");
    Ok(())
}
