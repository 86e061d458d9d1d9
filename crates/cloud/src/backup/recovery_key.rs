//! The recovery key's file, which also names the signer of the installation's backups.

use std::io::Write as _;
use std::path::Path;

use casemate_backup::{Identity, Signer};
use casemate_control_plane::{HostingConfig, Installation};
use casemate_sdk::admin::backup::{KeyShare, RecoveryKey};

use crate::error::{Context as _, Error, Result};
use crate::files;

/// Readers of PEM ignore text outside a block.
const SIGNER_LINE: &str = "Backup signer:";

pub(crate) fn identity(config: &HostingConfig) -> Result<Identity> {
    let keys = Installation::backup_keys(config)?;
    Ok(Identity::new(keys.signing_seed.expose(), keys.recovery_public_key))
}

/// Creates an installation's credentials and its recovery key.
pub(crate) fn init(config: &HostingConfig, file: &Path) -> Result<()> {
    Installation::init(config, file)?;
    add_signer(file, identity(config)?.signer())
}

pub(crate) fn add_signer(file: &Path, signer: Signer) -> Result<()> {
    let mut opened = files::append(file, files::PRIVATE)?;
    let line = format!("{SIGNER_LINE} {signer}\n");
    opened.write_all(line.as_bytes()).and_then(|()| opened.sync_all()).context(file.display())
}

pub(crate) fn read(file: &Path) -> Result<RecoveryKey> {
    let encrypted = || Err(Error::from(format!("{} is encrypted", file.display())));
    Ok(RecoveryKey::combine(vec![KeyShare::read(file, encrypted)?])?)
}

pub(crate) fn signer(file: &Path) -> Result<Option<Signer>> {
    let text = zeroize::Zeroizing::new(casemate_keyfile::read_text(file)?);
    let line = text.split(['\n', '\r']).find_map(|line| line.trim().strip_prefix(SIGNER_LINE));
    line.map(str::parse).transpose().context(file.display())
}
