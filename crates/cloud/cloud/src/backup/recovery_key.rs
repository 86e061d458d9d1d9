//! The recovery key's file, which also names the signer of the installation's backups.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use casemate_backup::{Identity, Signer};
use casemate_control_plane::{BackupKeys, HostingConfig, Installation};
use casemate_sdk::admin::backup::{KeyShare, RecoveryKey};

use crate::error::{Context as _, Error, Result};
use crate::service_user::{with_operators_files, with_roots_files};

/// Readers of PEM ignore text outside a block.
const SIGNER_LINE: &str = "Backup signer:";
/// How often the credentials had been rotated. It tells which of several signers is the newest.
const ROTATIONS_LINE: &str = "Rotations of the credentials:";

pub(crate) fn identity(config: &HostingConfig) -> Result<Identity> {
    Ok(identity_of(&Installation::backup_keys(config)?))
}

pub(crate) fn identity_of(keys: &BackupKeys) -> Identity {
    Identity::new(keys.signing_seed.expose(), keys.recovery_public_key.clone())
        .replacing(&keys.retired_seeds, keys.is_rotating)
}

/// Creates an installation's credentials and its recovery key.
pub(crate) fn init(config: &HostingConfig, file: &Path, fips_mode: bool) -> Result<()> {
    if file.extension().is_none_or(|extension| extension != "key") {
        return Err("the recovery key's file name must end in .key".into());
    }
    let key = RecoveryKey::generate()?;
    let commit = with_operators_files(|| Ok(Installation::init(config, &key, fips_mode)?))?;
    create(&key, file)?;
    with_operators_files(|| Ok(commit()?))?;
    add_signer(file, &Installation::backup_keys(config)?)
}

/// Writes a new key to `file`, whose name ends in `.key`, and its public key beside it.
pub(crate) fn write(key: &RecoveryKey, file: &Path, keys: &BackupKeys) -> Result<()> {
    create(key, file)?;
    add_signer(file, keys)
}

fn create(key: &RecoveryKey, file: &Path) -> Result<()> {
    with_roots_files(|| Ok(key.write(&file.with_extension(""), 1, 1, &[]).map(drop)?))
}

fn add_signer(file: &Path, keys: &BackupKeys) -> Result<()> {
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

pub(crate) fn read(file: &Path) -> Result<RecoveryKey> {
    let encrypted = || Err(Error::from(format!("{} is encrypted", file.display())));
    let share = with_operators_files(|| KeyShare::read(file, encrypted))?;
    Ok(RecoveryKey::combine(vec![share])?)
}

/// The newest signer that any of these files names. A retired one must not be trusted by itself.
pub(crate) fn newest_signer(files: &[PathBuf]) -> Result<Option<Signer>> {
    let mut newest: Option<(u32, Signer)> = None;
    for file in files {
        let text = with_operators_files(|| Ok(casemate_keyfile::read_text(file)?))?;
        let text = zeroize::Zeroizing::new(text);
        let value = |name| text.split(['\n', '\r']).find_map(|line| line.trim().strip_prefix(name));
        let Some(signer) = value(SIGNER_LINE) else { continue };
        let rotations = value(ROTATIONS_LINE).map_or(Ok(0), |it| it.trim().parse());
        let rotations = rotations.context(format!("{}: {ROTATIONS_LINE}", file.display()))?;
        if newest.is_none_or(|(most, _)| rotations > most) {
            newest = Some((rotations, signer.parse().context(file.display())?));
        }
    }
    Ok(newest.map(|(_, signer)| signer))
}
