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
//! key, and `key_files` reads the keys that an operator gives to a command.

pub mod key_files;
pub mod new_key;
pub mod passphrases;
pub mod shares;

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::error::{Context as _, Result};
use crate::recovery_key::shares::{Anchor, Share};
use crate::service_user::with_operators_files;
use casemate_backup::{Identity, Signer};
use casemate_control_plane::{BackupKeys, CredentialsFile, HostingConfig, KeyForm};
use casemate_crypto::digest::sha256;
use casemate_sdk::admin::backup::StoredShare;
use casemate_secrets::disks::is_in_memory;
use casemate_secrets::exposures::{self, Exposed};
use casemate_usage::secrets::SHARES_MAX;

pub(crate) const SIGNER_EXTENSION: &str = "signer";
/// Begins the line that follows the key's PEM block. PEM readers ignore text outside a block.
const SIGNER_LINE: &str = "Backup signer:";
const ROTATIONS_LINE: &str = "Rotations of the credentials:";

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

/// Appends the signer's fingerprint to a key file, with the number of rotations if there were any.
pub(crate) fn add_signer(file: &Path, keys: &BackupKeys) -> Result<()> {
    let mut options = File::options();
    options.append(true).custom_flags(nix::libc::O_NOFOLLOW);
    let mut opened = with_operators_files(|| options.open(file).context(file.display()))?;

    let mut lines = format!("{SIGNER_LINE} {}\n", identity_of(keys).signer());
    if !keys.retired_seeds.is_empty() {
        lines += &format!("{ROTATIONS_LINE} {}\n", keys.retired_seeds.len());
    }

    opened
        .write_all(lines.as_bytes())
        .and_then(|()| opened.sync_all())
        .context(file.display())
}

/// Reads the lines that `add_signer` has appended. Returns `None` if the file names no signer.
pub(crate) fn read_signer(file: &Path) -> Result<Option<Anchor<Signer>>> {
    let text = with_operators_files(|| Ok(casemate_keyfile::read_text(file)?))?;
    let text = zeroize::Zeroizing::new(text);

    let value = |name| text.split(['\n', '\r']).find_map(|line| line.trim().strip_prefix(name));
    let Some(signer) = value(SIGNER_LINE) else { return Ok(None) };
    let rotations = value(ROTATIONS_LINE).map_or(Ok(0), |it| it.trim().parse());
    let rotations = rotations.context(format!("{}: {ROTATIONS_LINE}", file.display()))?;
    Ok(Some(Anchor { signer: signer.parse().context(file.display())?, rotations }))
}

/// Reads a share's file without decrypting it.
pub(crate) fn read(file: &Path) -> Result<(Share, StoredShare)> {
    let stored = with_operators_files(|| Ok(StoredShare::read(file)?))?;
    let key = stored.key_fingerprint();
    let threshold = stored.threshold();
    let number = stored.number();
    Ok((Share { key, threshold, number }, stored))
}

/// Finds the intact shares of the key `public_key` among the possible files of `file`. It needs no
/// passphrase.
pub fn shares_at(file: &Path, public_key: &[u8]) -> Vec<(PathBuf, Share)> {
    let key = sha256(&[public_key]);
    let files = possible_files(file).into_iter().chain([file.into()]);
    let shares = files.filter_map(|file| read(&file).ok().map(|(share, _)| (file, share)));
    shares.filter(|(_, share)| share.key == key).collect()
}
