//! `installation seal-credentials`.

use std::io::{Read as _, Write as _};
use std::path::Path;

use casemate_control_plane::RestoredCredentials;
use casemate_control_plane::sealed_credentials::{self, Sealing};
use nix::unistd::Uid;
use zeroize::Zeroizing;

use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Result};
use crate::service_user::as_root;
use crate::shell::Shell;
use crate::{files, sealing_key};

const UNIT: &str = "casemate-cloud.service";
const DROP_IN: &str = "/etc/systemd/system/casemate-cloud.service.d/sealing.conf";
const INPUT_BYTES_MAX: usize = 1 << 20;

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct SealCredentials {
    /// The PCRs that the TPM checks before it releases a new key
    #[arg(long, default_value = "7")]
    pcrs: String,
    /// Neither configure nor restart casemate-cloud.service
    #[arg(long)]
    no_unit: bool,
    /// Only print the credentials in plaintext, for another host's --import
    #[arg(long, group = "mode")]
    export: bool,
    /// Take the credentials from standard input
    #[arg(long, group = "mode")]
    import: bool,
    /// Store the credentials in plaintext again, and delete the key
    #[arg(long, group = "mode")]
    undo: bool,
}

impl SealCredentials {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        if !Uid::current().is_root() {
            return Err("only root can use the TPM".into());
        }
        let path = config.hsms.credentials_file();
        let key_file = sealed_credentials::key_file(&path);
        if !self.export && !self.undo {
            return self.seal(&config, &path, &key_file, &Shell::of(config_file));
        }
        if key_file.exists() {
            as_root(|| sealing_key::decrypt(&key_file))?;
        }
        let content = sealed_credentials::read(&path)?;
        if self.export {
            return Ok(std::io::stdout().write_all(&content)?);
        }
        files::write(&path, files::PRIVATE, &content)?;
        self.configure_unit(None)?;
        remove(&key_file)?;
        self.systemctl(&["try-restart", UNIT])?;
        println!("The credentials are not sealed.");
        Ok(())
    }

    /// The service has the key before the file needs it, so an interruption leaves both usable.
    fn seal(&self, config: &Config, path: &Path, key_file: &Path, shell: &Shell) -> Result<()> {
        if config.driver == DriverKind::Kubernetes {
            return Err(
                "on Kubernetes the credentials are a Secret, which the cluster must encrypt".into(),
            );
        }
        if config.backup.is_none() {
            return Err(
                "configure `[backup]` first: without it, a failed TPM loses every key".into()
            );
        }
        let imported = self.import.then(read_input).transpose()?;
        let is_new = !key_file.exists();
        if is_new {
            let key = as_root(|| sealing_key::generate(&self.pcrs))?;
            files::write(key_file, files::PRIVATE, key.expose())?;
        }
        as_root(|| sealing_key::decrypt(key_file))?;
        let was_plain = sealed_credentials::sealing(path).is_ok_and(|it| it != Sealing::Sealed);
        if self.configure_unit(Some(key_file))? || is_new || was_plain {
            self.systemctl(&["try-restart", UNIT])?;
        }
        let content = match (imported, sealed_credentials::read(path)) {
            (Some(imported), Ok(present)) => {
                RestoredCredentials::parse(&imported)?
                    .check_replaces(&RestoredCredentials::parse(&present)?)?;
                imported
            }
            (Some(imported), Err(_)) => imported,
            (None, _) if !path.exists() => {
                println!(
                    "This host has its key. The credentials will be sealed when they are created or restored."
                );
                return Ok(());
            }
            (None, present) => present?,
        };
        if self.import || was_plain {
            sealed_credentials::write(path, &content)?;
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
        as_root(|| sealing_key::run("systemctl", arguments, &[]).map(drop))
    }
}

fn drop_in(key_file: &Path) -> Result<String> {
    let is_plain = |it: &&str| it.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c));
    let file = key_file.to_str().filter(is_plain);
    let file = file.ok_or("the credentials' path may contain only letters, digits and /._-+@")?;
    // Some versions of systemd decrypt under the unit's own device policy.
    Ok(format!(
        "[Unit]\nRequiresMountsFor={file}\n\n[Service]\nLoadCredentialEncrypted={}:{file}\nDeviceAllow=/dev/tpmrm0 rw\n",
        sealing_key::NAME
    ))
}

fn read_input() -> Result<Zeroizing<Vec<u8>>> {
    let mut content = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX + 1));
    std::io::stdin().take(INPUT_BYTES_MAX as u64).read_to_end(&mut content)?;
    RestoredCredentials::parse(&content)
        .map_err(|_error| "standard input is not the output of --export")?;
    Ok(content)
}

fn remove(path: &Path) -> Result<()> {
    if path.exists() { std::fs::remove_file(path).context(path.display()) } else { Ok(()) }
}
