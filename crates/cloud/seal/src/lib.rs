//! Keeps a host's secrets off its disk (docs/operate/sealed-credentials.md).
//!
//! A [`binding`] releases the machine's key, which opens the [`stored`] secrets into memory.
//! Their paths are links to there, so every program reads them as files.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod adoption;
pub mod binding;
pub mod change;
pub mod credentials_key;
pub mod credentials_only;
pub mod host;
mod memory;
mod plaintext;
mod report;
pub mod scope;
pub mod stored;
mod systemd;
pub mod transfer;
pub mod unlock;
pub mod weakness;

use casemate_installation::error::Result;

pub use self::memory::is_locked;
pub use self::plaintext::plaintext_secrets;
pub use self::report::awaited;
pub use self::scope::covers;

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
