//! `installation seal-credentials`, which seals only the credentials, and only with the TPM.

use std::path::Path;

use casemate_backend::config::{Config, DriverKind};
use casemate_backend::error::{Context as _, Result};
use casemate_backend::files;
use casemate_backend::service_user::{as_root, check_root};
use casemate_control_plane::sealed_credentials::{self, Sealing};
use casemate_seal::binding::TPM_NAME;
use casemate_seal::credentials_key::DROP_IN;
use casemate_seal::{credentials_key, program};

use super::transfer::{self, Transfer};
use crate::shell::Shell;

const UNIT: &str = "casemate-cloud.service";

#[derive(clap::Args)]
pub(crate) struct SealCredentials {
    /// The PCRs that the TPM checks before it releases a new key
    #[arg(long, default_value = "7")]
    pcrs: String,
    /// Neither configure nor restart casemate-cloud.service
    #[arg(long)]
    no_unit: bool,
    #[command(flatten)]
    transfer: Transfer,
    /// Store the credentials in plaintext again, and delete the key
    #[arg(long, group = "mode")]
    undo: bool,
}

impl SealCredentials {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        check_root()?;
        let has_seal = sealed_credentials::has_host_seal();
        if self.transfer.export || self.transfer.import && has_seal {
            return self.transfer.run(config_file);
        }
        if has_seal {
            return match self.undo {
                true => super::seal::undo(Some(&config)),
                false => Err("this host has a seal: use `casemate-cloud installation seal`".into()),
            };
        }
        let path = config.hsms.credentials_file();
        let key_file = sealed_credentials::key_file(&path);
        if !self.undo {
            return self.seal(&config, &path, &key_file, &Shell::of(config_file));
        }
        as_root(|| credentials_key::load(&config.hsms))?;
        files::write(&path, files::PRIVATE, &sealed_credentials::read(&path)?)?;
        self.configure_unit(None)?;
        remove(&key_file)?;
        self.systemctl(&["try-restart", UNIT])?;
        println!("The credentials are not sealed.");
        Ok(())
    }

    /// The service has the key before the file needs it, so an interruption leaves both usable.
    fn seal(&self, config: &Config, path: &Path, key_file: &Path, shell: &Shell) -> Result<()> {
        if config.driver == DriverKind::Kubernetes {
            return Err(transfer::ON_KUBERNETES.into());
        }
        if config.backup.is_none() {
            return Err(
                "configure `[backup]` first: without it, a failed TPM loses every key".into()
            );
        }
        let imported = self.transfer.import.then(transfer::read_credentials).transpose()?;
        let is_new = !key_file.exists();
        if is_new {
            let key = as_root(|| credentials_key::generate(&self.pcrs))?;
            files::write(key_file, files::PRIVATE, key.expose())?;
        }
        as_root(|| credentials_key::decrypt(key_file))?;
        let was_plain = sealed_credentials::sealing(path).is_ok_and(|it| it != Sealing::Sealed);
        if self.configure_unit(Some(key_file))? || is_new || was_plain {
            self.systemctl(&["try-restart", UNIT])?;
        }
        if let Some(imported) = imported {
            transfer::import(path, &imported)?;
        } else if path.exists() {
            let content = sealed_credentials::read(path)?;
            if was_plain {
                sealed_credentials::write(path, &content)?;
            }
        } else {
            println!(
                "This host has its key. The credentials will be sealed when they are created or restored."
            );
            return Ok(());
        }
        println!("The credentials are sealed. Run casemate-cloud's commands as root on this host.");
        if was_plain {
            let advice = "Free blocks and snapshots of the disk may keep the plaintext: `casemate-cloud \
                rotate credentials` retires it.";
            println!("{}", shell.complete(&advice));
        }
        Ok(())
    }

    /// Returns whether the unit has changed.
    fn configure_unit(&self, key_file: Option<&Path>) -> Result<bool> {
        let wanted = key_file.map(drop_in).transpose()?;
        if self.no_unit || std::fs::read_to_string(DROP_IN).ok() == wanted {
            return Ok(false);
        }
        let path = Path::new(DROP_IN);
        as_root(|| {
            wanted.map_or_else(|| remove(path), |it| files::write(path, files::PUBLIC, &it))
        })?;
        self.systemctl(&["daemon-reload"]).map(|()| true)
    }

    fn systemctl(&self, arguments: &[&str]) -> Result<()> {
        if self.no_unit {
            return Ok(());
        }
        as_root(|| program::systemctl(arguments))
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
