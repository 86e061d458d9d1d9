//! A passphrase that is sealed to this host's TPM, as a systemd credential.

use std::fs;
use std::path::{Path, PathBuf};

use casemate_crypto::Secret;
use casemate_local::tpm;
use toml::Value;

use super::files::{self, SECRET};
use crate::error::{Result, failed, file_error};
use crate::input::files::read;
use crate::output::Output;

/// The name that the daemon reads unless `hsmd.toml` has another.
pub(super) const PASSPHRASE: &str = "casemate-passphrase";
const DIRECTORY: &str = "/etc/credstore.encrypted";
const DEFAULT_PCRS: &str = "0+2+4+7+8+9";

/// A credential's name. Its file need not exist.
pub(super) struct Credential(String);

/// The PCRs of a seal that replaces the `present` one. A credential that cannot be read is of an unknown kind.
pub(super) fn choose_pcrs(chosen: Option<&str>, present: Option<&Credential>) -> Result<String> {
    let present = present.map(|it| fs::read_to_string(it.path()).unwrap_or_default());
    Ok(tpm::choose_pcrs(chosen, present.as_deref(), DEFAULT_PCRS)?)
}

impl Credential {
    pub(super) const fn named(name: String) -> Self {
        Self(name)
    }

    /// The credential that this value of `sealing` reads, if its provider is the TPM.
    pub(super) fn of(sealing: &Value) -> Option<Self> {
        let text = |key: &str| sealing.get(key).and_then(Value::as_str);
        let name = text("credential").unwrap_or(PASSPHRASE);
        (text("provider") == Some("tpm")).then(|| Self(name.to_owned()))
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new(DIRECTORY).join(&self.0)
    }

    pub(super) fn exists(&self) -> bool {
        self.path().exists()
    }

    pub(super) fn unseal(&self) -> Result<Secret> {
        let path = self.path();
        tpm::unseal(&self.0, &read(&path)?).map_err(|cause| file_error(&path, cause))
    }

    /// Seals a new passphrase.
    pub(super) fn generate(&self, pcrs: &str, output: &Output) -> Result {
        let passphrase = Secret::from_slice(files::random_secret().as_bytes());
        let sealed = tpm::seal(&self.0, pcrs, passphrase.expose())
            .map_err(|error| failed(format!("{error}\nWithout a TPM, use --passphrase-file.")))?;
        self.store(&sealed, pcrs, output)
    }

    /// Seals a passphrase to the present values of `pcrs`.
    pub(super) fn seal(&self, passphrase: &Secret, pcrs: &str, output: &Output) -> Result {
        self.store(&tpm::seal(&self.0, pcrs, passphrase.expose())?, pcrs, output)
    }

    fn store(&self, sealed: &tpm::Sealed, pcrs: &str, output: &Output) -> Result {
        files::create_directory(Path::new(DIRECTORY), 0o700)?;
        files::write(&self.path(), &sealed.credential, SECRET)?;

        sealed.warnings.iter().for_each(|it| output.warning(it));
        output.notice(&format!("the TPM checks the PCRs {pcrs}"));
        Ok(())
    }

    /// Runs `replace`, and puts the present file back if that fails, because an earlier boot may still unseal it.
    pub(super) fn restoring_on_failure(&self, replace: impl FnOnce() -> Result) -> Result {
        let (path, kept) = (self.path(), Self(format!("{}.replaced", self.0)).path());
        // After an interrupted run, the file that is kept already is the original.
        if !kept.exists() {
            files::write(&kept, read(&path)?, SECRET)?;
        }

        let outcome = replace();
        if outcome.is_err() {
            files::write(&path, read(&kept)?, SECRET)?;
        }
        fs::remove_file(&kept).map_err(|cause| file_error(&kept, cause))?;
        outcome
    }
}
