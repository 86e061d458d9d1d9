//! The classes of events, which the history keeps apart.

use serde::{Deserialize, Serialize};

/// An event can evict only events of its own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A successful read or cryptographic call.
    Read,
    /// A failed call, a sign-in or a new session. A principal needs no permission to cause these.
    Notable,
    /// A successful change.
    Change,
}

impl Kind {
    /// Classifies an event by its `eventSource`, `eventName` and `readOnly`, and whether it failed.
    #[must_use]
    pub fn of(source: &str, name: &str, read_only: bool, failed: bool) -> Self {
        let starts_session = source == "signin.amazonaws.com"
            || source == "sts.amazonaws.com" && name != "GetCallerIdentity";
        match (failed || starts_session, read_only) {
            (true, _) => Self::Notable,
            (false, true) => Self::Read,
            (false, false) => Self::Change,
        }
    }
}
