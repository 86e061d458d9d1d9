//! `rotate-recovery-key`, `rotate-escrow-key` and `rotate-secrets-key`.

use std::path::{Path, PathBuf};

use casemate_control_plane::Installation;
use casemate_recovery::Operation;
use casemate_sdk::admin::backup::RecoveryKey;

use super::{ConfigFile, outcome};
use crate::backend::Backend;
use crate::backup::recovery_key;
use crate::error::{Context as _, Result};
use crate::recovery::rotation::replace_secrets_key;

#[derive(clap::Args)]
pub(crate) struct RotateRecoveryKey {
    #[command(flatten)]
    config: ConfigFile,
    /// Where to write the new recovery key
    #[arg(long, value_name = "FILE")]
    new_key: PathBuf,
}

impl RotateRecoveryKey {
    pub(super) fn run(self) -> Result<()> {
        let (hsms, file) = (Backend::load_config(&self.config.path)?.hsms, &self.new_key);
        if file.extension().is_none_or(|extension| extension != "key") {
            return Err("the recovery key's file name must end in .key".into());
        }
        let (keys, key) = (Installation::backup_keys(&hsms)?, RecoveryKey::generate()?);
        key.write(&file.with_extension(""), 1, 1, &[])?;
        recovery_key::add_signer(file, &keys)?;
        Installation::set_recovery_key(&hsms, &key.recipient("operator").key)
            .context(format!("{} is not in use", file.display()))?;
        println!("Wrote the new recovery key to {}. Move it offline.", file.display());
        println!("Give every front end the new credentials and restart it.");
        println!("Keep the old key as long as backups from before that remain.");
        Ok(())
    }
}

pub(super) fn escrow_key(config: &Path) -> Result<()> {
    let backend = Backend::open(config)?;
    backend.installation.rotate_escrow_key()?;
    println!("The escrow key is replaced.");
    let behind = backend.installation.roll_out_recipients()?;
    behind.iter().for_each(|line| println!("{line}"));
    if !behind.is_empty() {
        return Err("these clusters still use an old key; the front ends keep trying".into());
    }
    Ok(())
}

pub(super) fn secrets_key(config: &Path) -> Result<()> {
    outcome::run(Operation::RotatePart, |report| {
        replace_secrets_key(&Backend::open(config)?, report)
    })
}
