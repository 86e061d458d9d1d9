//! Writes and reads the files of the recovery key.
//!
//! Backups are encrypted for the recovery key's public half, and the operator keeps the private
//! half offline. The key can be split into *shares*, of which a threshold is needed to decrypt. The
//! files also name the *signer*: the fingerprint of the key with which the installation signs its
//! backups. A restore needs the signer to reject forged backups.
//!
//! ```text
//! NAME.key, or NAME-1.key and so on   the key or its shares, each followed by the signer
//! NAME.pub                            the public key
//! NAME.signer                         only the signer, for a key that was made elsewhere
//! ```
//!
//! Functions here take the path `NAME.key` and derive the other paths from it. `new_key` creates a
//! key, and `key_files` decrypts the keys that an operator gives to a command. `input` reads those
//! from a file, a pipe or the terminal, and `text` parses them.

pub mod in_store;
mod input;
pub mod key_files;
pub mod new_key;
pub mod passphrases;
pub mod shares;
mod text;

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::error::{Context as _, Result};
use crate::recovery_key::input::Input;
use crate::recovery_key::shares::{Anchor, Share};
use crate::service_user::with_operators_files;
use casemate_backup::Identity;
use casemate_control_plane::{BackupKeys, CredentialsFile, HostingConfig, KeyForm};
use casemate_crypto::digest::sha256;
use casemate_secrets::disks::is_in_memory;
use casemate_secrets::exposures::{self, Exposed};
use casemate_usage::secrets::SHARES_MAX;

pub(crate) const SIGNER_EXTENSION: &str = "signer";
/// The path that stands for standard input or standard output.
pub const STANDARD_STREAM: &str = "-";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Reads the keys that sign and encrypt backups from the credentials file.
pub fn identity(config: &HostingConfig) -> Result<Identity> {
    Ok(identity_of(&CredentialsFile::read(config)?.backup_keys()?))
}

/// Like [`identity`], for credentials that are in memory.
pub fn identity_of(keys: &BackupKeys) -> Identity {
    Identity::new(keys.signing_seed.expose(), keys.recovery_public_key.clone())
        .replacing(&keys.retired_seeds, keys.is_rotating)
}

fn share_file(file: &Path, number: u8) -> PathBuf {
    let mut path = file.with_extension("").into_os_string();
    path.push(format!("-{number}.key"));
    path.into()
}

/// The files that the operator must keep for a key that is held in this `form`.
pub(crate) fn kept_files(file: &Path, form: KeyForm) -> Vec<PathBuf> {
    match form {
        KeyForm::External => vec![file.with_extension(SIGNER_EXTENSION)],
        KeyForm::Files { shares: 1, .. } => vec![file.with_extension("key")],
        KeyForm::Files { shares, .. } => (1..=shares).map(|it| share_file(file, it)).collect(),
    }
}

/// Every path that a key named `file` could occupy, in any form. The public key is first.
pub fn possible_files(file: &Path) -> Vec<PathBuf> {
    let single = ["pub", SIGNER_EXTENSION, "key"].map(|it| file.with_extension(it));
    single.into_iter().chain((1..=SHARES_MAX).map(|it| share_file(file, it))).collect()
}

/// Returns the message that tells the operator which files were written. `key` is what the message
/// calls the key, such as "the recovery key".
pub fn describe(key: &str, file: &Path, form: KeyForm) -> String {
    let files = kept_files(file, form);
    let is_volatile = files.iter().any(|it| is_in_memory(it));
    let warning =
        if is_volatile { " That directory is in memory, so a reboot empties it." } else { "" };

    let names = Vec::from_iter(files.iter().map(|it| it.display().to_string()));
    let written = match names.as_slice() {
        [first, .., last] => {
            format!(
                "Wrote {key} to {first} through {last}, as {form}. Give each share to another person."
            )
        }
        only if form == KeyForm::External => format!(
            "Took {key} from its public half, and wrote the backup's signer to {}. Append that file \
             to each file of the private key, or pass it beside them.",
            only.concat()
        ),
        only => format!("Wrote {key} to {}.", only.concat()),
    };
    written + warning
}

/// Records that an unprotected share is on a sealed host's disk, or is about to be written there,
/// so that `status` can report the exposure.
pub fn note(file: &Path, Share { key, threshold, number }: Share) -> Result<()> {
    let secret = Exposed::RecoveryKey { key, number, threshold };
    with_operators_files(|| Ok(exposures::note(file, secret)?))
}

/// Returns an id of an open file if that is in memory. No copy of the file has the same id, and
/// neither has any file after a reboot.
fn id_in_memory(file: &File) -> Option<String> {
    let found = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    if !is_in_memory(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd()))) {
        return None;
    }

    let boot = std::fs::read(BOOT_ID).unwrap_or_default();
    let id = sha256(&[&boot, &found.dev().to_be_bytes(), &found.ino().to_be_bytes()]);
    Some(hex::encode(&id[..8]))
}

/// Returns the lines that follow the PEM block in `file`: the signer, and the file's id if it is in
/// memory.
fn trailer(file: &File, keys: &BackupKeys) -> Result<String> {
    let rotations = keys.retired_seeds.len().try_into()?;
    Ok(text::trailer(Anchor { signer: identity_of(keys).signer(), rotations }, id_in_memory(file)))
}

/// Appends the [`trailer`] to a key file.
pub(crate) fn add_signer(file: &Path, keys: &BackupKeys) -> Result<()> {
    let mut options = File::options();
    options.append(true).custom_flags(nix::libc::O_NOFOLLOW);
    let mut opened = with_operators_files(|| options.open(file).context(file.display()))?;

    let lines = trailer(&opened, keys)?;
    opened
        .write_all(lines.as_bytes())
        .and_then(|()| opened.sync_all())
        .context(file.display())
}

fn is_pipe(file: &Path) -> bool {
    file == Path::new(STANDARD_STREAM)
        || file.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Finds the intact shares of the key `public_key` among the possible files of `file`. It needs no
/// passphrase.
pub fn shares_at(file: &Path, public_key: &[u8]) -> Vec<(PathBuf, Share)> {
    let files = possible_files(file).into_iter().chain([file.into()]).filter(|it| !is_pipe(it));
    let inputs = files.filter_map(|file| Input::read_file(&file).ok());
    let shares = inputs.filter_map(|it| Some((it.path, it.text.share().ok()?.0)));
    shares.filter(|(_, share)| share.is_of(public_key)).collect()
}

/// Reads the shares that come through `-` or another pipe, which a later call could not read again.
/// Returns none if `file` is no pipe.
pub fn piped_shares(file: &Path) -> Result<Vec<(PathBuf, Share)>> {
    if !is_pipe(file) {
        return Ok(Vec::new());
    }

    let inputs = key_files::collect(&[file.into()])?.into_iter();
    inputs.map(|it| Ok((it.path, it.text.share()?.0))).collect()
}
