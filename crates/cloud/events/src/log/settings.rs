//! The `[event_log]` table of `cloud.toml`.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use casemate_aws_wire::Timestamp;
use serde::{Deserialize, Serialize};

/// Returns the current time for deciding which events have expired, or `None` while the system
/// clock is not trusted. The function may block.
pub type ExpiryClock = Arc<dyn Fn() -> Option<Timestamp> + Send + Sync>;

/// What happens to calls while their events cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenFull {
    /// Calls are still served.
    Serve,
    /// Calls are refused, so that no call goes unrecorded.
    Refuse,
}

/// How long events are kept, and where.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EventSettings {
    /// Whether the log goes to the backup store, if there is one.
    pub ship: bool,
    /// The longest time for which a segment is written before it is compressed and shipped.
    pub segment_seconds: NonZeroU16,
    /// How long files stay on the disk.
    pub retention_days: NonZeroU16,
    /// The size to which the directory is pruned.
    pub max_mib: NonZeroU32,
    /// Whether pruning may delete the only copy of an event.
    pub prune_unshipped: bool,
    /// What happens to calls while their events cannot be written.
    pub when_full: WhenFull,
    /// How long files stay in the backup store. The default is forever.
    pub store_days: Option<NonZeroU16>,
    /// How long events stay in the history.
    pub history_days: NonZeroU16,
    /// The size to which the history is pruned.
    pub history_mib: NonZeroU32,
}

impl Default for EventSettings {
    fn default() -> Self {
        Self {
            ship: true,
            // With the time to compress and send a segment, a lost disk costs under a minute.
            segment_seconds: const { NonZeroU16::new(50).unwrap() },
            retention_days: const { NonZeroU16::new(30).unwrap() },
            max_mib: const { NonZeroU32::new(4096).unwrap() },
            prune_unshipped: false,
            when_full: WhenFull::Serve,
            store_days: None,
            history_days: const { NonZeroU16::new(90).unwrap() },
            history_mib: const { NonZeroU32::new(1024).unwrap() },
        }
    }
}
