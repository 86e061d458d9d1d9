//! What the commands need to know of a pool key. None of them reads the hosts' key.

use std::fs::File;
use std::path::Path;

use casemate_control_plane::{HostingConfig, Isolation};
use casemate_crypto::Secret;
use casemate_crypto::digest::sha256;
use casemate_sdk::admin::backup::{Recipient, StoredShare};
use casemate_sdk::provider::PoolKey;
use nix::unistd::Gid;

use crate::config::parse;
use crate::error::{Context as _, Result};
use crate::scratch_directories::POOL_KEY;

/// Whether the configuration names a pool key. Only its text is read, because the service's user
/// can keep the whole configuration from loading, and must not turn a guard off in that way.
pub fn is_configured(config_file: &Path) -> bool {
    let has_key = |file: toml::Table| file.get("pool")?.get("key_sha256").map(drop);
    parse(config_file).ok().and_then(has_key).is_some()
}

/// Makes the HSMs of the scratch installation in `directory` use its own pool key, if it has one.
pub(crate) fn isolate(hsms: &mut HostingConfig, directory: &Path) -> Result<()> {
    let pool_key = directory.join(POOL_KEY);
    if pool_key.try_exists().context(pool_key.display())? {
        hsms.pool_key_sha256 = Some(fingerprint(&pool_key)?);
        hsms.isolation = Some(Isolation { pool_key, group: Gid::current().as_raw() });
    }
    Ok(())
}

/// Generates a pool key, and returns its file's content.
pub fn generate() -> Result<Secret> {
    Ok(PoolKey::generate()?)
}

/// Returns the SHA-256 of the public half of a pool key or a recovery key. `file` may be a pipe.
pub fn hex_fingerprint(file: &Path) -> Result<String> {
    fingerprint(file).map(hex::encode)
}

fn fingerprint(file: &Path) -> Result<[u8; 32]> {
    let content = casemate_keyfile::read_to_end(&File::open(file).context(file.display())?, file)?;
    let content = content.expose();

    let share = || Some(StoredShare::parse(content, file).ok()?.key_fingerprint());
    let public = || Some(sha256(&[&Recipient::parse(content, file).ok()?.key]));
    let pool_key = || PoolKey::fingerprint(content).ok();
    let found = share().or_else(public).or_else(pool_key);
    Ok(found.ok_or_else(|| format!("{} is no pool key or recovery key", file.display()))?)
}
