//! Creates a recovery key and writes its files, for every command that gives the installation a new
//! key.

use std::fs::File;
use std::io::{IsTerminal as _, Write as _, stdout};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use crate::error::{Context as _, Exit, Result};
use crate::recovery_key::shares::Share;
use crate::service_user::{operators_file_exists, with_operators_files, with_roots_files};
use casemate_control_plane::{
    BackupKeys, Creation, CredentialsFile, HostingConfig, HostingError, KeyForm, quoted,
};
use casemate_crypto::digest::sha256;
use casemate_crypto::hybrid;
use casemate_keyfile::Passphrase;
use casemate_sdk::admin::backup::{Recipient, RecoveryKey};
use casemate_secrets::exposures;
use casemate_usage::secrets::check_shares;

use crate::recovery_key::{self, STANDARD_STREAM, passphrases};

/// Leads to the file to which a shell has redirected standard output, if it has.
const STANDARD_OUTPUT: &str = "/proc/self/fd/1";

/// How the operator wants a new recovery key to be held. Each field is the command-line option of
/// the same name.
#[derive(Default)]
pub struct KeyOptions {
    /// Into how many shares the key is split.
    pub shares: Option<u8>,
    /// How many shares are needed to decrypt a backup.
    pub threshold: Option<u8>,
    /// Whether to ask for a passphrase for each file.
    pub passphrase: bool,
    /// The files with the passphrases: one for all shares, or one for each share.
    pub passphrase_file: Vec<PathBuf>,
    /// A public key to use instead of generating a key.
    pub recipient: Option<PathBuf>,
}

impl KeyOptions {
    /// Decides how the new key is held.
    ///
    /// By default the new key inherits the shares, the threshold and the encryption of the
    /// `current` key. Only `--shares` or `--recipient` can weaken that protection.
    pub fn form(&self, current: KeyForm) -> Result<KeyForm> {
        if !self.is_generated() {
            return Ok(KeyForm::External);
        }

        let (shares, threshold, was_encrypted) = match (self.shares, current) {
            (Some(shares), _) => (shares, self.threshold.unwrap_or(1), false),
            (None, KeyForm::Files { shares, threshold, encrypted }) => {
                (shares, threshold, encrypted)
            }
            (None, KeyForm::External) => {
                return Err(Exit::Configuration.because(
                    "the recovery key was made elsewhere: name the next public key with \
                     --recipient, or pass --shares to generate a key here",
                ));
            }
        };

        check_shares(shares, threshold, self.passphrase_file.len()).exit(Exit::Configuration)?;
        Ok(KeyForm::Files {
            shares,
            threshold,
            encrypted: was_encrypted || self.wants_passphrases(),
        })
    }

    /// Whether the key is generated on this machine.
    pub const fn is_generated(&self) -> bool {
        self.recipient.is_none()
    }

    const fn wants_passphrases(&self) -> bool {
        self.passphrase || !self.passphrase_file.is_empty()
    }

    /// Formats these options for a command line on another machine. Each option begins with a
    /// space.
    pub fn words(&self) -> String {
        let recipient = self.recipient.as_ref().map(|it| quoted(&it.to_string_lossy()));
        let words = [
            self.shares.map(|it| format!(" --shares {it}")),
            self.threshold.map(|it| format!(" --threshold {it}")),
            self.wants_passphrases().then(|| " --passphrase".to_owned()),
            recipient.map(|it| format!(" --recipient {it}")),
        ];
        words.into_iter().flatten().collect()
    }

    /// Fails if the options describe a different key from the one in use. A run that creates no key
    /// calls this, so that the options are not silently ignored.
    pub fn check_fulfilled(&self, keys: &BackupKeys) -> Result<()> {
        let current = keys.recovery_key_form;
        let is_fulfilled = match &self.recipient {
            Some(file) => read_public_key(file)? == keys.recovery_public_key,
            None => self.words().is_empty() || self.form(current).is_ok_and(|it| it == current),
        };
        if is_fulfilled {
            return Ok(());
        }

        Err(Exit::Configuration.because(format!(
            "this run makes no recovery key, and the one in use is {current}: repeat it without{}, \
             and change the key afterwards",
            self.words()
        )))
    }

    /// Creates the key in memory and obtains its passphrases, but writes nothing.
    ///
    /// `file` names the key's files. With `--recipient`, they are named after the recipient's file
    /// instead.
    pub fn prepare(&self, file: &Path, current: Option<&BackupKeys>) -> Result<NewKey> {
        self.prepare_advising(file, current, "")
    }

    /// Like [`Self::prepare`], for a command that writes other secrets too. If the key must go into
    /// memory, the advice begins with `others`: options that each end with a space.
    pub fn prepare_advising(
        &self,
        file: &Path,
        current: Option<&BackupKeys>,
        others: &str,
    ) -> Result<NewKey> {
        let form = self.form(current.map_or(KeyForm::PLAIN, |it| it.recovery_key_form))?;
        if let Some(recipient) = &self.recipient {
            let public_key = read_public_key(recipient)?;
            if current.is_some_and(|it| it.recovery_public_key == public_key) {
                return Err(format!("{} is the current recovery key", recipient.display()).into());
            }
            let file = recipient.with_extension("key");
            return Ok(NewKey { file, form, public_key, private: None, unprotected: Vec::new() });
        }

        if file == Path::new(STANDARD_STREAM) {
            return Err("only a new installation on this machine writes its recovery key to standard \
                 output, because that does not prove that the key has arrived: name a file in /dev/shm"
                .into());
        }
        if file.extension().is_none_or(|extension| extension != "key") {
            return Err("the recovery key's file name must end in .key".into());
        }

        let option = if current.is_some() { "--new-key" } else { "--recovery-key" };
        let remedy = format!(
            "repeat the command with `{others}{option} {}`, which is in memory",
            in_memory(file)
        );
        self.generate(file, form)?.kept_off_sealed_disk(&remedy)
    }

    fn generate(&self, file: &Path, form: KeyForm) -> Result<NewKey> {
        let passphrases: Result<Vec<_>> = match form {
            KeyForm::Files { shares, encrypted: true, .. } if self.passphrase_file.is_empty() => {
                (1..=shares).map(passphrases::ask_new).collect()
            }
            _ => self.passphrase_file.iter().map(|file| passphrases::read(file)).collect(),
        };

        let passphrases = passphrases?;
        let unprotected = self.unprotected_shares(file, form, &passphrases);

        let key = RecoveryKey::generate()?;
        let public_key = key.recipient("").key;
        let private = Some((key, passphrases));
        Ok(NewKey { file: file.into(), form, public_key, private, unprotected })
    }

    /// Returns the numbers of the shares that no effective passphrase protects. `all` has one
    /// passphrase for all shares, or one for each.
    fn unprotected_shares(&self, file: &Path, form: KeyForm, all: &[Passphrase]) -> Vec<u8> {
        let KeyForm::Files { shares, .. } = form else { return Vec::new() };
        let is_protected = |number: u8| {
            let index = if all.len() > 1 { usize::from(number) - 1 } else { 0 };
            let source = self.passphrase_file.get(index);
            all.get(index).is_some_and(|it| passphrases::protects(file, it, source))
        };
        (1..=shares).filter(|it| !is_protected(*it)).collect()
    }

    /// Creates an installation's credentials and its first recovery key. Returns the message for
    /// the operator.
    pub fn init(&self, config: &HostingConfig, file: &Path, creation: Creation) -> Result<String> {
        check_new(config)?;
        self.prepare(file, None)?.init(config, creation)
    }

    /// Like [`Self::init`], but writes the key to standard output. Only a new installation may do
    /// that: if the key never arrives, no backup that matters depends on it yet.
    pub fn init_to_standard_output(
        &self,
        config: &HostingConfig,
        creation: Creation,
    ) -> Result<String> {
        check_new(config)?;
        let form = self.form(KeyForm::PLAIN)?;
        if !matches!(form, KeyForm::Files { shares: 1, .. }) {
            return Err(Exit::Configuration.because(
                "each share is for another person, so shares cannot go to standard output: name a \
                 file in /dev/shm with --recovery-key",
            ));
        }

        let output = File::from(stdout().as_fd().try_clone_to_owned()?);
        if output.metadata()?.file_type().is_char_device() && !output.is_terminal() {
            return Err(Exit::Configuration.because(
                "standard output is a device such as /dev/null, so the recovery key would be lost",
            ));
        }

        let key = self.generate(Path::new(STANDARD_OUTPUT), form)?.kept_off_sealed_disk(
            "redirect the output on your own machine, and not on this host",
        )?;
        key.create_credentials(config, creation, |keys| {
            key.print(&output, keys)
                .context("nothing was created, because the recovery key cannot be written")
        })?;
        Ok("Wrote the recovery key to standard output. Keep it offline, and prove that copy with \
            a drill."
            .into())
    }

    /// Replaces the recovery key in the credentials. They change only after all of the new key's
    /// files are durable.
    pub fn rotate(&self, config: &HostingConfig, file: &Path) -> Result<NewKey> {
        let keys = CredentialsFile::read(config)?.backup_keys()?;
        let key = self.prepare(file, Some(&keys))?;
        let path = std::path::absolute(&key.file)?;
        key.write_as(&key.file, &keys)?;

        let set =
            || Ok(CredentialsFile::set_recovery_key(config, &key.public_key, key.form, &path)?);
        with_operators_files(set).context("the new key is not in use")?;
        Ok(key)
    }
}

/// Returns a path in memory with the same last component as `path`, quoted for a shell.
pub fn in_memory(path: &Path) -> String {
    quoted(&Path::new("/dev/shm").join(path.file_name().unwrap_or_default()).to_string_lossy())
}

fn check_new(config: &HostingConfig) -> Result<()> {
    match CredentialsFile::exists(config) {
        true => Err(HostingError::AlreadyInitialized.into()),
        false => Ok(()),
    }
}

fn read_public_key(file: &Path) -> Result<Vec<u8>> {
    let key = with_operators_files(|| Ok(Recipient::read(file)?))?.key;
    // A trial encryption rejects a key that could not be used.
    hybrid::seal(&key, &[], &[]).context(file.display())?;
    Ok(key)
}

/// A new recovery key, which is not in the credentials yet.
pub struct NewKey {
    /// The path `NAME.key`, from which the paths of all the key's files derive.
    pub file: PathBuf,
    /// How the key is held.
    pub form: KeyForm,
    /// The key for which backups are encrypted.
    pub public_key: Vec<u8>,
    /// The private key and its passphrases, or `None` if the key was generated elsewhere.
    private: Option<(RecoveryKey, Vec<Passphrase>)>,
    /// The numbers of the shares that no passphrase protects.
    unprotected: Vec<u8>,
}

impl NewKey {
    /// Fails if a file of this key would lie unprotected on a sealed host's disk. The key opens that
    /// disk, whose free blocks would keep it, so only a new disk could undo the mistake.
    fn kept_off_sealed_disk(self, remedy: &str) -> Result<Self> {
        let is_on_disk = || Ok(exposures::is_on_sealed_disk(&self.file));
        if self.unprotected.is_empty() || !with_operators_files(is_on_disk)? {
            return Ok(self);
        }

        Err(Exit::Configuration.because(format!(
            "the recovery key would stay on this sealed host's disk even after its deletion, and \
             would open that disk to a thief: {remedy}"
        )))
    }

    /// Writes this key and a new installation's credentials. Returns the message for the operator.
    pub fn init(&self, config: &HostingConfig, creation: Creation) -> Result<String> {
        self.create_credentials(config, creation, |keys| self.write_as(&self.file, keys))?;
        Ok(self.describe("the recovery key"))
    }

    /// Creates an installation's credentials for this key. They are committed only after `store`
    /// has stored the key.
    fn create_credentials(
        &self,
        config: &HostingConfig,
        creation: Creation,
        store: impl FnOnce(&BackupKeys) -> Result<()>,
    ) -> Result<()> {
        let create = || Ok(CredentialsFile::create(config, &self.public_key, self.form, creation)?);
        let (keys, commit) = with_operators_files(create)?;
        store(&keys)?;
        with_operators_files(|| Ok(commit()?))
    }

    /// Writes a key that is not split, followed by its signer, to `output`.
    fn print(&self, mut output: &File, keys: &BackupKeys) -> Result<()> {
        let (key, passphrases) = self.private.as_ref().ok_or("the key was made elsewhere")?;
        if !self.unprotected.is_empty() {
            let share = Share { key: sha256(&[&self.public_key]), threshold: 1, number: 1 };
            recovery_key::note(&self.file, share)?;
        }

        output.write_all(key.to_pem(passphrases.first())?.expose())?;
        let trailer = recovery_key::trailer(output, keys)?;
        output.write_all(trailer.as_bytes())?;
        if output.metadata()?.is_file() {
            output.sync_all()?;
        }
        Ok(())
    }

    /// Returns a file that already exists where this key would be written, if there is one.
    pub fn obstacle(&self) -> Option<PathBuf> {
        let public = self.private.as_ref().map(|_| self.file.with_extension("pub"));
        recovery_key::kept_files(&self.file, self.form)
            .into_iter()
            .chain(public)
            .find(|it| operators_file_exists(it))
    }

    /// Durably writes the key's files under the name `file`. It replaces no existing file.
    pub fn write_as(&self, file: &Path, keys: &BackupKeys) -> Result<()> {
        self.note_shares()?;

        let kept = recovery_key::kept_files(file, self.form);
        with_roots_files(|| match (&self.private, self.form) {
            (Some((key, passphrases)), KeyForm::Files { shares, threshold, .. }) => {
                Ok(key.write(&file.with_extension(""), threshold, shares, passphrases).map(drop)?)
            }
            _ => {
                kept.iter().try_for_each(|it| File::create_new(it).map(drop).context(it.display()))
            }
        })?;
        kept.iter().try_for_each(|it| recovery_key::add_signer(it, keys))?;

        let directory = std::path::absolute(file)?.with_file_name("");
        with_operators_files(|| {
            File::open(&directory).and_then(|it| it.sync_all()).context(directory.display())
        })
    }

    /// Records the unprotected shares as exposed, before they are written.
    fn note_shares(&self) -> Result<()> {
        // If one of the files exists already, no share will be written.
        let (KeyForm::Files { threshold, .. }, None) = (self.form, self.obstacle()) else {
            return Ok(());
        };

        let key = sha256(&[&self.public_key]);
        let files = (1..).zip(recovery_key::kept_files(&self.file, self.form));
        for (number, file) in files.filter(|(number, _)| self.unprotected.contains(number)) {
            recovery_key::note(&file, Share { key, threshold, number })?;
        }
        Ok(())
    }

    /// Returns the message that tells the operator what was written and what to do with it. `key`
    /// is what the message calls the key.
    pub fn describe(&self, key: &str) -> String {
        let advice = match self.form {
            KeyForm::Files { shares: 1, .. } => " Move it offline.",
            KeyForm::Files { .. } => " Leave none on this machine.",
            KeyForm::External => "",
        };
        recovery_key::describe(key, &self.file, self.form) + advice
    }
}
