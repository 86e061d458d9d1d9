//! The kinds of events, which the history stores separately.

use serde::{Deserialize, Serialize};

/// The kind of an event. Each kind has its own space in the history, so that a flood of reads or
/// denied calls cannot evict the record of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A successful read or cryptographic call.
    Read,
    /// A failed call, a sign-in or a new session. A principal needs no permission to cause such
    /// events.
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
