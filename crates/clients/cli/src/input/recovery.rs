//! The options that select a backup and a recovery key.

use std::fs::File;
use std::path::{Path, PathBuf};

use casemate_keyfile::Passphrase;
use casemate_sdk::Config;
use casemate_sdk::admin::backup::{
    Backup, KeyShare, Recipient, RecoveryKey, UnlockedBackup, Until, list,
};
use casemate_sdk::admin::trust_of;
use casemate_sdk::backup_chain::Link;
use clap::Args;

use super::prompt;
use crate::error::{Result, file_error};
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct RecoveryArgs {
    /// Recovery key (NAME.key); repeat for each share of a split key
    #[arg(long = "key", value_name = "FILE", required = true)]
    pub(crate) keys: Vec<PathBuf>,
    /// Passphrase file for each encrypted key, in the same order; prompted for if omitted
    #[arg(long, value_name = "FILE")]
    passphrase_file: Vec<PathBuf>,
}

/// A backup, and how much of it to use.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// Backup file, or a directory to take the newest one from
    backup: PathBuf,
    /// Leave out the increments after this link (0 is the full backup) or time (2027-01-15T08:00:00Z)
    #[arg(long, value_name = "LINK|TIME")]
    until: Option<Until>,
}

impl BackupArgs {
    /// Finds and verifies the backup.
    pub(crate) fn open(&self, config: &Config) -> Result<(PathBuf, Backup)> {
        let (trust, until) = (trust_of(config)?, self.until.unwrap_or(Until::End));
        let path = if self.backup.is_dir() {
            let mut files = list(&self.backup, trust.cluster)?;
            let count = files.len();
            if let Until::Time(time) = until {
                let header = |path: &PathBuf| Link::read(File::open(path).ok()?).ok();
                files.retain(|path| header(path).is_none_or(|full| full.time_ms() <= time));
            }
            let which = if count == 0 { "of this cluster" } else { "from before that time" };
            files
                .pop()
                .ok_or_else(|| file_error(&self.backup, format!("contains no backup {which}")))?
        } else {
            self.backup.clone()
        };
        let backup = Backup::open_until(&path, trust, until)?;
        Ok((path, backup))
    }
}

impl RecoveryArgs {
    /// Decrypts a backup's key.
    pub(crate) fn unlock(&self, backup: Backup, output: &Output) -> Result<UnlockedBackup> {
        Ok(backup.unlock(&self.read(output)?)?)
    }

    pub(crate) fn read(&self, output: &Output) -> Result<RecoveryKey> {
        let mut passphrase_files = self.passphrase_file.iter();
        let mut shares = Vec::new();
        for path in &self.keys {
            let (share, weak) = read_share(path, &mut passphrase_files)?;
            if weak {
                let path = path.display();
                output.warning(&format!("{path} was encrypted with a misread passphrase, so other passphrases may open it too: run `casemate cluster backup-key re-encrypt {path}` and destroy old copies"));
            }
            shares.push(share);
        }
        Ok(RecoveryKey::combine(shares)?)
    }
}

/// Reads a share, taking the next passphrase file if it is encrypted. Also returns whether its passphrase was converted lossily.
pub(crate) fn read_share(
    path: &Path,
    passphrase_files: &mut dyn Iterator<Item = &PathBuf>,
) -> Result<(KeyShare, bool)> {
    let mut lossy = false;
    let share = KeyShare::read(path, || -> Result<_> {
        if let Some(file) = passphrase_files.next() {
            return Ok(Passphrase::read(file)?);
        }
        let typed = prompt::passphrase_for(path)?;
        lossy = casemate_usage::secrets::is_lossy(&typed);
        Ok(Passphrase::new(typed.as_bytes()))
    })?;
    lossy |= share.has_lossy_passphrase();
    Ok((share, lossy))
}

pub(crate) fn read_recipients(paths: &[PathBuf]) -> Result<Vec<Recipient>> {
    paths.iter().map(|path| Ok(Recipient::read(path)?)).collect()
}
