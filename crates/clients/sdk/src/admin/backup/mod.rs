//! Backups, restores and recovery keys.
//!
//! A recovery key never leaves this process: a restoring HSM receives only the key of one backup, sealed to that HSM.

mod create;
pub(crate) mod file;
mod follower;
mod key;
mod not_before;
mod offered;
mod restore;
mod shares;
mod target;

pub use create::{Authorization, Created, Destination, create};
pub use file::{Backup, Until, list};
pub use follower::{BackupFollower, Step};
pub use key::{KeyShare, Recipient, RecoveryKey, StoredShare};
pub use not_before::NotBefore;
pub use offered::OfferedBackup;
pub use restore::{RestoreReport, UnlockedBackup};
pub use target::RestoreTarget;
