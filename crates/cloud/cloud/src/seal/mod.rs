//! Keeps a host's secrets off its disk (docs/operate/sealed-credentials.md).
//!
//! A [`binding`] releases the machine's key, which opens the [`stored`] secrets into [`memory`].
//! Their paths are links to there, so every program reads them as files.

pub(crate) mod binding;
pub(crate) mod change;
pub(crate) mod credentials_key;
pub(crate) mod memory;
mod plaintext;
pub(crate) mod program;
mod report;
pub(crate) mod stored;
mod swap;
pub(crate) mod unlock;

use std::path::Path;

use casemate_control_plane::sealed_credentials::{self, SEAL_FILE};

pub(crate) use self::memory::is_locked;
pub(crate) use self::plaintext::{is_in_memory, plaintext_secrets};
pub(crate) use self::report::awaited;
pub(crate) use self::swap::unencrypted_swap;
use crate::config::Config;
use crate::error::Result;

/// Whether the configuration is the one that a seal of this host would protect.
pub(crate) fn covers(config_file: &Path) -> bool {
    std::path::absolute(config_file).is_ok_and(|it| it.parent() == Path::new(SEAL_FILE).parent())
}

/// Makes this process seal what it writes, if the host has a seal now or gets one later.
pub(crate) fn follow(config_file: &Path, config: &Config) {
    if covers(config_file)
        || sealed_credentials::is_under_host_seal(&config.hsms.credentials_file())
    {
        sealed_credentials::use_host_seal();
    }
}

pub(crate) fn check_unlocked() -> Result<()> {
    if !is_locked() {
        return Ok(());
    }
    Err(format!(
        "this machine is locked, because {}; `casemate-cloud installation unseal` unlocks it, also \
         with the recovery key",
        awaited()
    )
    .into())
}
