//! Seals only the credentials, and only with the TPM.

use std::path::Path;

use casemate_installation::config::{Config, DriverKind};
use casemate_installation::error::{Context as _, Result};
use casemate_installation::files;
use casemate_installation::service_user::as_root;
use casemate_secrets::{Kind, keys};

use crate::binding::TPM_NAME;
use crate::credentials_key::{self, DROP_IN};
use crate::{host, systemd, transfer};

const UNIT: &str = "casemate-cloud.service";

/// How [`seal`] leaves the credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sealed {
    /// There are none yet, and the host has its key.
    OnceCreated,
    /// They are sealed, and the disk had them in plaintext.
    AfterPlaintext,
    /// They were sealed already, or have arrived through standard input.
    WithoutPlaintext,
}

/// The packaged service, which gets the key from systemd.
#[derive(Clone, Copy)]
pub struct Unit {
    /// Whether to configure and restart it.
    pub is_managed: bool,
}

/// Gives the host a key under `pcrs`, unless it has one, and seals the credentials. If it
/// `imports`, they come from standard input.
pub fn seal(config: &Config, pcrs: &str, imports: bool, unit: Unit) -> Result<Sealed> {
    if config.driver == DriverKind::Kubernetes {
        return Err(host::ON_KUBERNETES.into());
    }
    if config.backup.is_none() {
        return Err("configure `[backup]` first: without it, a failed TPM loses every key".into());
    }
    let imported = imports.then(transfer::read_credentials).transpose()?;

    let path = &config.hsms.credentials_file();
    let key_file = &keys::tpm_key_file(path);
    let is_new = !key_file.exists();
    if is_new {
        let key = as_root(|| credentials_key::generate(pcrs))?;
        files::write(key_file, files::PRIVATE, &key)?;
    }
    as_root(|| credentials_key::decrypt(key_file))?;

    // The service has the key before the file needs it, so an interruption leaves both usable.
    let was_plain = host::is_unsealed(path);
    if unit.configure(Some(key_file))? || is_new || was_plain {
        unit.systemctl(&["try-restart", UNIT])?;
    }

    if let Some(imported) = imported {
        transfer::replace(path, &imported)?;
    } else if path.exists() {
        let content = casemate_secrets::read(path)?;
        if was_plain {
            casemate_secrets::write(path, Kind::Credentials, &content)?;
        }
    } else {
        return Ok(Sealed::OnceCreated);
    }
    Ok(if was_plain { Sealed::AfterPlaintext } else { Sealed::WithoutPlaintext })
}

/// Stores the credentials in plaintext again, and then deletes their key.
pub fn undo(config: &Config, unit: Unit) -> Result<()> {
    let path = config.hsms.credentials_file();
    let key_file = keys::tpm_key_file(&path);
    as_root(|| credentials_key::load(&config.hsms))?;
    casemate_secrets::write_plaintext(&path, Kind::Credentials, &casemate_secrets::read(&path)?)?;

    unit.configure(None)?;
    remove(&key_file)?;
    unit.systemctl(&["try-restart", UNIT])
}

impl Unit {
    /// Returns whether the unit has changed.
    fn configure(self, key_file: Option<&Path>) -> Result<bool> {
        let wanted = key_file.map(drop_in).transpose()?;
        if !self.is_managed || std::fs::read_to_string(DROP_IN).ok() == wanted {
            return Ok(false);
        }
        let path = Path::new(DROP_IN);
        as_root(|| {
            wanted.map_or_else(|| remove(path), |it| files::write(path, files::PUBLIC, &it))
        })?;
        self.systemctl(&["daemon-reload"]).map(|()| true)
    }

    fn systemctl(self, arguments: &[&str]) -> Result<()> {
        if !self.is_managed {
            return Ok(());
        }
        as_root(|| systemd::systemctl(arguments))
    }
}

fn drop_in(key_file: &Path) -> Result<String> {
    let is_plain = |it: &&str| it.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c));
    let file = key_file.to_str().filter(is_plain);
    let file = file.ok_or("the credentials' path may contain only letters, digits and /._-+@")?;
    // Some versions of systemd decrypt under the unit's own device policy.
    Ok(format!(
        "[Unit]\nRequiresMountsFor={file}\n\n[Service]\nLoadCredentialEncrypted={TPM_NAME}:{file}\nDeviceAllow=/dev/tpmrm0 rw\n"
    ))
}

fn remove(path: &Path) -> Result<()> {
    if path.exists() { std::fs::remove_file(path).context(path.display()) } else { Ok(()) }
}
