//! `installation seal-credentials`: seals only the credentials file, under a key that is bound to
//! the TPM. The host gets no seal of its own.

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

/// The state of the credentials after [`seal`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sealed {
    /// There are no credentials yet. The host has its key, and will seal them when they are
    /// created.
    OnceCreated,
    /// The credentials are now sealed, but the disk held them in plaintext before.
    AfterPlaintext,
    /// The credentials were sealed already, or came from standard input.
    WithoutPlaintext,
}

/// The systemd unit of the packaged service, which gets the key from systemd.
#[derive(Clone, Copy)]
pub struct Unit {
    /// Whether to configure and restart the unit.
    pub is_managed: bool,
}

/// Seals the credentials. A host without a key first gets one that is bound to `pcrs`. If `imports`
/// is set, the credentials are read from standard input.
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

    // Give the service the key before the file is encrypted, so that the service can read the file
    // even if this command is interrupted.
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
    /// Writes the drop-in that loads `key_file`, or removes the drop-in for `None`. Returns whether
    /// the unit has changed.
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

    // `DeviceAllow` is needed because some versions of systemd decrypt the credential under the
    // unit's own device policy.
    Ok(format!(
        "[Unit]\nRequiresMountsFor={file}\n\n[Service]\nLoadCredentialEncrypted={TPM_NAME}:{file}\nDeviceAllow=/dev/tpmrm0 rw\n"
    ))
}

fn remove(path: &Path) -> Result<()> {
    if path.exists() { std::fs::remove_file(path).context(path.display()) } else { Ok(()) }
}
