//! Opens an installation's files that another host, or a lost seal of this one, has sealed.

use std::path::Path;

use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::recovery_key::key_files::KeyFiles;

use crate::{host, scope, unlock};

/// Whether this host, which must not be locked, cannot open the sealed credentials.
pub fn is_needed(config: &Config) -> bool {
    let file = config.hsms.credentials_file();
    casemate_secrets::is_under_host_seal(&file) && casemate_secrets::read(&file).is_err()
}

/// Writes the files again as this host keeps them. Returns whether that is sealed.
pub fn adopt(config_file: &Path, config: &Config, files: &KeyFiles) -> Result<bool> {
    let key = unlock::recover_key(config, files)?;
    scope::follow_as_new(config_file, config);

    // The credentials have the key, so they come last, and an interrupted run can be repeated.
    for (path, kind) in host::services_paths(config).rev() {
        if let Some(content) = casemate_secrets::read_with(&path, &key)? {
            casemate_secrets::write(&path, kind, content.expose())?;
        }
    }
    Ok(casemate_secrets::has_host_seal())
}
