//! Changes the seal of an unlocked host. The steps are ordered so that every secret can still be
//! decrypted after an interruption at any point.

use std::fs;
use std::path::Path;

use casemate_control_plane::seal_report::SealReport;
use casemate_crypto::Secret;
use casemate_installation::error::{Context as _, Result};
use casemate_secrets::exposures;
use casemate_secrets::keys::{KEY_BYTES, SEAL_FILE};

use crate::binding::Binding;
use crate::memory::Memory;
use crate::stored::{SecretFile, Secrets, Stored};
use crate::{memory, report, unlock};

const FILES_MAX: usize = 512;

/// A decrypted seal. No other process can change the seal while this value exists.
pub(crate) struct Seal {
    memory: Memory,
    secrets: Secrets,
    bindings: Vec<Binding>,
    had_plaintext: bool,
}

/// Whether `name` is the configuration file of a pool host. Such a file holds the key with which
/// the host obtains its HSM's passphrase.
pub(crate) fn is_host_configuration(name: &str) -> bool {
    name.starts_with("standby") && Path::new(name).extension().is_some_and(|it| it == "toml")
}

/// Returns the name under which the file at `path` is kept in the seal. Fails if the file cannot be
/// sealed.
pub fn name_of(path: &Path) -> Result<String> {
    let is_plain = |it: &&str| it.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    let name = path.file_name().and_then(|it| it.to_str()).filter(is_plain);
    let name = name.filter(|it| !it.starts_with('.') && !it.starts_with("seal.json"));
    match name.filter(|name| *name != "cloud.toml" && crate::covers(path)) {
        Some(name) => Ok(name.into()),
        None => Err(format!(
            "{} cannot be sealed: a secret needs a file of its own directly in /etc/casemate, named \
             with letters, digits and ._-@",
            path.display()
        )
        .into()),
    }
}

impl Seal {
    /// Locks and decrypts the host's seal. On a host without a seal, the result is empty and has no
    /// key until [`Self::bind`] is called.
    pub(crate) fn open() -> Result<Self> {
        let memory = Memory::acquire()?;
        if !Stored::exists() {
            let secrets = Secrets::under(Secret::from_slice(&[]));
            return Ok(Self { memory, secrets, bindings: Vec::new(), had_plaintext: false });
        }

        crate::check_unlocked()?;
        let stored = Stored::read()?;
        let secrets = memory.keys()?.iter().find_map(|key| stored.open(key).ok());
        let mut secrets =
            secrets.ok_or_else(|| format!("this machine's key does not open {SEAL_FILE}"))?;

        // Publish the keys again, because an interrupted `bind` may have left them in the wrong
        // order.
        memory.publish(&secrets)?;
        // The operator deletes a secret by deleting its link.
        secrets.files.retain(|name, _| memory::is_linked(name));
        Ok(Self { memory, secrets, bindings: stored.bindings, had_plaintext: stored.had_plaintext })
    }

    /// Writes the seal to disk, and updates the decrypted files in memory and the report.
    fn save(&self) -> Result<()> {
        let stored = Stored::new(&self.secrets, self.bindings.clone(), self.had_plaintext)?;
        stored.write()?;
        exposures::open()?;
        self.memory.publish(&self.secrets)?;

        let Ok(last) = SealReport::read() else { return Ok(()) };
        let report = report::new(Some(&stored), last.failures);
        self.memory.announce(&SealReport { time: last.time, ..report })
    }

    /// Notes that this disk has held a secret in plaintext. The note is saved with the next change.
    pub(crate) const fn note_plaintext(&mut self) {
        self.had_plaintext = true;
    }

    /// Notes that `content` has been on this disk in plaintext, so that a sealed file with this
    /// content is reported. The note is saved with the next change.
    pub(crate) fn note_exposed(&mut self, content: &[u8]) {
        self.secrets.note_exposed(content);
    }

    /// Gives the host a new machine key, after testing that each unattended binding releases it.
    ///
    /// `bindings` creates the bindings for the new key, and `before_change` runs once they have
    /// passed the test. The caller must then rewrite the service files and call
    /// [`Self::forget_former_key`].
    pub(crate) fn bind(
        &mut self,
        bindings: impl FnOnce(&Secret) -> Result<Vec<Binding>>,
        before_change: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let key = Secret::random(KEY_BYTES);
        let bindings = bindings(&key)?;

        let trial =
            Stored::new(&Secrets::under(Secret::from_slice(key.expose())), bindings, false)?;
        let (report, _) = unlock::test(&trial);
        if let Some(faults) = report.faults() {
            return Err(format!("nothing was changed, because of {faults}").into());
        }
        before_change()?;

        // A front end encrypts with the first published key. Until the seal is saved, only the old
        // key would survive a reboot, so the old key stays first if there is one.
        match self.secrets.key.is_empty() {
            true => self.memory.put_keys(&key, &self.secrets.key)?,
            false => self.memory.put_keys(&self.secrets.key, &key)?,
        }

        self.secrets.replace_key(key);
        self.bindings = trial.bindings;
        self.save()?;
        self.memory.announce(&report::new(Some(&Stored::read()?), report.failures))
    }

    /// Whether a passphrase releases the key.
    pub(crate) fn has_passphrase(&self) -> bool {
        self.bindings.iter().any(|it| !it.is_unattended())
    }

    /// Whether the service files may still be encrypted under the key that [`Self::bind`] replaced.
    pub(crate) fn has_former_key(&self) -> bool {
        !self.secrets.former_key.is_empty()
    }

    /// Drops the former key. Call this only after every service file has been rewritten under the
    /// new key.
    pub(crate) fn forget_former_key(&mut self) -> Result<()> {
        self.secrets.former_key = Secret::from_slice(&[]);
        self.save()
    }

    /// Seals a file, and leaves a link in its place.
    pub(crate) fn put(&mut self, name: &str, file: SecretFile) -> Result<()> {
        file.group.as_deref().map(memory::group_id).transpose()?;
        if self.secrets.files.len() >= FILES_MAX && !self.secrets.files.contains_key(name) {
            return Err(format!("a seal holds at most {FILES_MAX} files").into());
        }

        // The plaintext file that the link replaces stays in the disk's free blocks.
        let path = memory::link_of(name);
        if path.symlink_metadata().is_ok_and(|it| it.is_file()) {
            self.had_plaintext |= is_host_configuration(name);
            self.note_exposed(Secret::from_vec(fs::read(&path).context(path.display())?).expose());
        }

        self.secrets.files.insert(name.into(), file);
        self.save()?;
        memory::link(name)
    }

    /// Writes the seal's files in plaintext again, and deletes the seal. The service files must be
    /// in plaintext already.
    pub(crate) fn remove(self) -> Result<()> {
        for (name, file) in &self.secrets.files {
            memory::write_for(
                &memory::link_of(name),
                file.group.as_deref(),
                file.content.expose(),
            )?;
        }

        fs::remove_file(SEAL_FILE).context(SEAL_FILE)?;
        self.memory.remove(|_| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_name_in_the_seals_directory_can_be_sealed() {
        assert_eq!(name_of(Path::new("/etc/casemate/./standby-1.toml")).unwrap(), "standby-1.toml");
        for name in ["", ".keys", "../passwd", "a/b", "a b", "cloud.toml", "seal.json", ".."] {
            assert!(name_of(&Path::new("/etc/casemate").join(name)).is_err(), "{name}");
        }
    }
}
