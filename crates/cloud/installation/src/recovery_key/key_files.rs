//! Reads, decrypts and combines the recovery keys that the operator gives to a command.
//!
//! The keys are kept offline, so a command that `status` suggests cannot include their paths. If no
//! path is given, the command therefore asks for them on the terminal.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::path::{Path, PathBuf};

use crate::error::{Exit, Result};
use crate::recovery_key::shares::{self, Share};
use casemate_backup::Signer;
use casemate_sdk::admin::backup::{KeyShare, RecoveryKey, StoredShare};

use crate::recovery_key::{self, passphrases};

const LOG_TARGET: &str = "casemate_cloud::recovery::key_files";

/// The recovery keys that the operator has given, decrypted.
#[derive(Default)]
pub struct KeyFiles {
    passphrase_file: Vec<PathBuf>,
    /// Each given file with its share. A `NAME.signer` file has no share.
    given: Vec<(PathBuf, Option<Share>)>,
    keys: Vec<RecoveryKey>,
    unprotected: Vec<PathBuf>,
}

/// Shares that have been read but not yet decrypted, with their files.
type Locked = Vec<(PathBuf, Share, StoredShare)>;

impl KeyFiles {
    /// Reads and decrypts the keys, and prompts for paths and passphrases that the options omit. A
    /// command calls this before it changes anything.
    pub fn unlock(files: &[PathBuf], passphrase_files: &[PathBuf]) -> Result<Self> {
        let passphrase_file = passphrase_files.to_vec();
        let mut this = Self { passphrase_file, ..Self::default() };
        let locked = this.collect(files)?;

        if locked.is_empty() {
            return Err(
                Exit::Configuration.because("name the recovery key's file with --recovery-key")
            );
        }
        if let Some(shortfall) = shortfall(&locked) {
            return Err(Exit::Configuration.because(format!(
                "{shortfall}: repeat --recovery-key for each; nothing was changed"
            )));
        }

        this.keys = this.combine(locked)?;
        Ok(this)
    }

    /// Reads the files. If `files` is empty, it asks for paths on the terminal.
    fn collect(&mut self, files: &[PathBuf]) -> Result<Locked> {
        let mut locked = Locked::new();
        for file in files {
            self.add(file.clone(), &mut locked)?;
        }

        if files.is_empty() && stdin().is_terminal() {
            while let Some(file) = ask(&question(&locked))? {
                if let Err(error) = self.add(file, &mut locked) {
                    writeln!(stderr(), "{error}")?;
                }
            }
        }
        Ok(locked)
    }

    /// Decrypts the shares, and combines those of each key.
    fn combine(&mut self, locked: Locked) -> Result<Vec<RecoveryKey>> {
        let mut encrypted = 0;
        let mut by_key = BTreeMap::<_, Vec<KeyShare>>::new();
        for (file, share, stored) in locked {
            let (unlocked, is_protected) = self.decrypt(&file, stored, &mut encrypted)?;
            if !is_protected {
                // Failing to record the exposure must not prevent a restore.
                if let Err(error) = recovery_key::note(&file, share) {
                    tracing::warn!(target: LOG_TARGET, %error, "the host's status will not show this");
                }
                self.unprotected.push(file.clone());
            }
            if unlocked.has_lossy_passphrase() {
                tracing::warn!(target: LOG_TARGET, file = %file.display(), "other passphrases may open it too: run `casemate cluster backup-key re-encrypt`");
            }

            // Grouping by the position of a key's first share keeps the keys in the order in which
            // they were given.
            let first =
                self.given.iter().position(|it| it.1.is_some_and(|other| other.key == share.key));
            by_key.entry((first, share.threshold)).or_default().push(unlocked);
        }
        by_key.into_values().map(|shares| Ok(RecoveryKey::combine(shares)?)).collect()
    }

    /// Decrypts one share. Also returns whether the passphrase [`passphrases::protects`] the file.
    ///
    /// `encrypted` counts the encrypted shares so far. The nth encrypted share tries the nth
    /// passphrase file first, and then the others. A share that has no passphrase file of its own
    /// falls back to a prompt.
    fn decrypt(
        &self,
        file: &Path,
        stored: StoredShare,
        encrypted: &mut usize,
    ) -> Result<(KeyShare, bool)> {
        let own = self.passphrase_file.get(*encrypted);
        let attempt = |stored: StoredShare, named: Option<&PathBuf>, is_needed: &mut bool| {
            let mut is_protected = false;
            let unlocked = stored.unlock(|| -> Result<_> {
                *is_needed = true;
                let passphrase = named
                    .map_or_else(|| passphrases::ask_existing(file), |it| passphrases::read(it))?;
                is_protected = passphrases::protects(file, &passphrase, named);
                Ok(passphrase)
            });
            unlocked.map(|it| (it, is_protected))
        };

        let mut is_needed = false;
        let first = attempt(stored, own.or_else(|| self.passphrase_file.first()), &mut is_needed);
        *encrypted += usize::from(is_needed);

        let mut again = |named| attempt(recovery_key::read(file)?.1, named, &mut is_needed);
        first.or_else(|error| {
            let others = self.passphrase_file.iter().filter(|it| Some(*it) != own);
            match others.map(|it| again(Some(it))).find(Result::is_ok) {
                Some(unlocked) => unlocked,
                None if own.is_none() && !self.passphrase_file.is_empty() => again(None),
                None => Err(error),
            }
        })
    }

    fn add(&mut self, file: PathBuf, locked: &mut Locked) -> Result<()> {
        if file.extension().is_some_and(|it| it == recovery_key::SIGNER_EXTENSION) {
            recovery_key::read_signer(&file)?
                .ok_or_else(|| format!("{} names no signer", file.display()))?;
            self.given.push((file, None));
        } else {
            let (share, stored) = recovery_key::read(&file)?;
            self.given.push((file.clone(), Some(share)));
            locked.push((file, share, stored));
        }
        Ok(())
    }

    /// The key files that no effective passphrase protects, so that anyone who steals their disk
    /// could use them.
    pub fn unprotected(&self) -> &[PathBuf] {
        &self.unprotected
    }

    /// Returns copies of the keys that [`Self::unlock`] has read.
    pub fn read(&self) -> Result<Vec<RecoveryKey>> {
        self.keys
            .iter()
            .map(|key| Ok(RecoveryKey::from_bytes(key.to_bytes()?.expose())?))
            .collect()
    }

    /// Returns the newest of the signers that the files name.
    pub fn newest_signer(&self) -> Result<Option<Signer>> {
        let read = |(file, share): &(PathBuf, _)| Ok((*share, recovery_key::read_signer(file)?));
        let files = self.given.iter().map(read).collect::<Result<Vec<_>>>()?;
        shares::newest_signer(&files).map_err(|index| {
            format!(
                "too few of the other shares name the same signer as {}: one was altered, so use \
                 other shares, or pass --signer",
                self.given[index].0.display()
            )
            .into()
        })
    }
}

/// Returns a message that says how many shares each incomplete key lacks, or `None` if all keys are
/// complete.
fn shortfall(locked: &Locked) -> Option<String> {
    let mut incomplete = BTreeMap::<_, (usize, &Path)>::new();
    for (file, share, _) in locked {
        let missing = shares::missing(*share, locked.iter().map(|it| it.1));
        if missing > 0 {
            incomplete.entry((share.key, share.threshold)).or_insert((missing, file));
        }
    }

    let lines = incomplete.into_iter().map(|((_, threshold), (missing, file))| {
        let verb = if missing == 1 { "is" } else { "are" };
        format!(
            "{missing} of the {threshold} shares that the key of {} needs {verb} missing",
            file.display()
        )
    });
    Some(Vec::from_iter(lines).join(", and ")).filter(|it| !it.is_empty())
}

fn question(locked: &Locked) -> String {
    match shortfall(locked) {
        Some(shortfall) => format!("{shortfall}. Path of another share"),
        None if locked.is_empty() => "Path of the recovery key".into(),
        None => "Path of a further recovery key, or Enter if there is none".into(),
    }
}

/// Asks for a path on the terminal. Returns `None` for an empty answer.
fn ask(question: &str) -> Result<Option<PathBuf>> {
    write!(stderr(), "{question}: ")?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    Ok(Some(answer.trim()).filter(|it| !it.is_empty()).map(PathBuf::from))
}
