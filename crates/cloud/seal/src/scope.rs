//! Decides under which key a command stores its installation's secrets on a sealed host.
//!
//! The host's own installation, configured in `/etc/casemate`, uses the machine key. Any other
//! installation on the host, such as a restored copy, uses a key that is derived from the machine
//! key, or no key.

use std::path::{Path, PathBuf};

use casemate_installation::config::{self, Config};
use casemate_installation::error::Result;
use casemate_secrets::keys::{self, Protection, SEAL_FILE, SERVICE_GROUP};
use casemate_secrets::{Form, Kind, exposures};

pub(crate) const PACKAGED_CREDENTIALS: &str = "/var/lib/casemate-cloud/credentials.json";

/// Where a command gets credentials if its configuration has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The command creates no credentials.
    None,
    /// The command generates new credentials, which give access to nothing that exists.
    Generated,
    /// The command takes credentials from a backup, which may be of this host's own installation.
    Restored,
}

/// Whether the file is in the seal's directory, like the configuration that `installation seal`
/// reads.
pub fn covers(config_file: &Path) -> bool {
    std::path::absolute(config_file).is_ok_and(|it| it.parent() == Path::new(SEAL_FILE).parent())
}

fn credentials_of(config: &Config) -> PathBuf {
    let file = config.hsms.credentials_file();
    let directory = file.parent().and_then(|it| it.canonicalize().ok());
    let resolved = directory.zip(file.file_name()).map(|(directory, name)| directory.join(name));
    resolved.or_else(|| std::path::absolute(&file).ok()).unwrap_or(file)
}

fn installed() -> Option<Config> {
    Config::load(Path::new(config::INSTALLED)).ok()
}

/// Whether the configuration is of the host's own installation. A copy of the host's configuration
/// counts too, because it names the same credentials file.
fn is_hosts_own(config_file: &Path, config: &Config) -> bool {
    let own = || installed().map_or_else(|| PACKAGED_CREDENTIALS.into(), |it| credentials_of(&it));
    covers(config_file) || credentials_of(config) == own()
}

/// Chooses the protection for an installation other than the host's own. Existing credentials keep
/// their form, because other users or machines may have to read them.
fn of_another(credentials: &Path, form: Option<Form>, origin: Origin) -> Protection {
    match (form, origin) {
        (Some(Form::MachineKey), _) => Protection::MachineKey,
        (Some(Form::DerivedKey), _) | (None, Origin::Generated | Origin::Restored) => {
            Protection::derived_for(credentials)
        }
        _ => Protection::None,
    }
}

/// Chooses how this process seals the secrets that it writes. The choice applies whenever the host
/// has a seal, even one that is created later.
pub fn follow(config_file: &Path, config: &Config, origin: Origin) {
    let file = credentials_of(config);
    // An empty credentials file, as in a damaged installation, is treated like a missing one.
    let is_present = file.metadata().is_ok_and(|it| it.len() > 0);
    let form = is_present.then(|| casemate_secrets::form(&file).unwrap_or(Form::Plaintext));

    let is_unusable = origin == Origin::Generated && !keys::is_machine_key_readable();
    match is_hosts_own(config_file, config) {
        true => Protection::MachineKey.apply(),
        false if is_unusable && !is_present => Protection::None.apply(),
        false => of_another(&file, form, origin).apply(),
    }
}

/// Like [`follow`], but ignores the present form of the credentials, which another host has sealed.
pub(crate) fn follow_as_new(config_file: &Path, config: &Config) {
    match is_hosts_own(config_file, config) {
        true => Protection::MachineKey.apply(),
        false => Protection::derived_for(&credentials_of(config)).apply(),
    }
}

/// Checks that the service's user can read the key for the files that the command will write. Call
/// this as that user.
///
/// If the key is unreadable, generated credentials are stored without the seal, and restored
/// credentials are refused.
pub fn check_access(origin: Origin) -> Result<()> {
    let is_derived = matches!(Protection::current(), Protection::DerivedKey(_));
    if !is_derived || !keys::has_host_seal() || keys::is_machine_key_readable() {
        return Ok(());
    }

    match origin {
        Origin::None => {}
        Origin::Generated => Protection::None.apply(),
        Origin::Restored => {
            return Err(format!(
                "this host is sealed, and the owner of `hsms.directory` cannot read its key: give the \
                 directory to root, or add its owner to the group {SERVICE_GROUP}"
            )
            .into());
        }
    }
    Ok(())
}

/// Makes this process record every secret that it finds or puts on the host's disks.
pub fn watch_disks(config: Option<&Config>) {
    let installed = Path::new(config::INSTALLED).exists().then(installed).flatten();
    let all = || config.into_iter().chain(&installed);
    let credentials = all().map(credentials_of).chain([PACKAGED_CREDENTIALS.into()]);
    exposures::watch(credentials.collect(), all().map(|it| it.hsms.directory.clone()).collect());

    if let Some(own) = &installed {
        let tls_key = own.tls.key.clone().map(|path| (path, Kind::TlsKey));
        for (path, kind) in crate::host::services_paths(own).chain(tls_key) {
            exposures::note_existing(&path, kind);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_installation_is_sealed_unless_it_exists_without_the_seal() {
        let path = Path::new("/srv/copy/credentials.json");
        let derived = Protection::derived_for(path);
        assert_ne!(derived, Protection::derived_for(Path::new("/srv/other/credentials.json")));

        for origin in [Origin::None, Origin::Generated, Origin::Restored] {
            let of = |form| of_another(path, form, origin);
            assert_eq!(of(None) == derived, origin != Origin::None);
            assert_eq!(of(Some(Form::DerivedKey)), derived);
            assert_eq!(of(Some(Form::MachineKey)), Protection::MachineKey);
            assert_eq!([of(Some(Form::Plaintext)), of(Some(Form::Tpm))], [Protection::None; 2]);
        }
    }
}
