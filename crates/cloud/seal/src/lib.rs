//! Keeps a host's secrets off its disk (docs/operate/sealed-credentials.md).
//!
//! A [`binding`] releases the machine's key, which opens the [`stored`] secrets into memory.
//! Their paths are links to there, so every program reads them as files.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod binding;
pub mod change;
pub mod credentials_key;
pub mod credentials_only;
pub mod host;
mod memory;
mod plaintext;
mod program;
mod report;
pub mod stored;
mod swap;
pub mod transfer;
pub mod unlock;

use std::path::Path;

use casemate_backend::config::Config;
use casemate_backend::error::Result;
use casemate_control_plane::sealed_credentials::{self, SEAL_FILE};

pub use self::memory::is_locked;
pub use self::plaintext::{is_in_memory, plaintext_secrets};
pub use self::report::awaited;
pub use self::swap::unencrypted_swap;

/// Whether the configuration is the one that a seal of this host would protect.
pub fn covers(config_file: &Path) -> bool {
    std::path::absolute(config_file).is_ok_and(|it| it.parent() == Path::new(SEAL_FILE).parent())
}

/// Makes this process seal what it writes, if the host has a seal now or gets one later.
pub fn follow(config_file: &Path, config: &Config) {
    if covers(config_file)
        || sealed_credentials::is_under_host_seal(&config.hsms.credentials_file())
    {
        sealed_credentials::use_host_seal();
    }
}

/// Fails if this host has a seal, and not its key.
pub fn check_unlocked() -> Result<()> {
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
