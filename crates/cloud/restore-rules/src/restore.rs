//! Whether a restore may begin, and what it makes of keys that it cannot check.

use crate::UncheckedReason;

/// What a restore brings back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The files, the database and the clusters.
    Everything,
    /// The files and the database.
    KeepHsms,
    /// Everything, cut off from the original's addresses, stores and proxies.
    Copy,
}

/// Why the restore must not run where this daemon exists, or where none does.
#[must_use]
pub fn refusal_reason(scope: Scope, daemon: Option<&str>) -> Option<String> {
    match (daemon, scope) {
        (None, Scope::KeepHsms) => Some("there are no HSMs to keep".into()),
        (None, _) | (_, Scope::KeepHsms) => None,
        (Some(daemon), Scope::Copy) => {
            Some(format!("HSMs such as {daemon} exist: give the copy its own `hsms.directory`"))
        }
        (Some(daemon), Scope::Everything) => Some(format!(
            "HSMs such as {daemon} exist, and a restore replaces nothing; if only the database is \
             lost, run `casemate-cloud restore database`"
        )),
    }
}

/// Why a cluster's keys were not compared, or `None` if they were.
#[must_use]
pub const fn unchecked_reason(
    waits: bool,
    failure: Option<&str>,
    unchecked: usize,
) -> Option<UncheckedReason<'_>> {
    match failure {
        _ if waits => Some(UncheckedReason::Waiting),
        Some(cause) => Some(UncheckedReason::Failed(cause)),
        None if unchecked > 0 => Some(UncheckedReason::Disconnected),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keep_hsms_runs_beside_daemons_and_only_there() {
        for scope in [Scope::Everything, Scope::KeepHsms, Scope::Copy] {
            assert_eq!(refusal_reason(scope, Some("hsm")).is_none(), scope == Scope::KeepHsms);
            assert_eq!(refusal_reason(scope, None).is_some(), scope == Scope::KeepHsms);
        }
    }

    #[test]
    fn a_silent_cluster_is_tolerated_only_while_it_waits_for_its_customer() {
        assert_eq!(unchecked_reason(true, Some("down"), 1), Some(UncheckedReason::Waiting));
        assert_eq!(unchecked_reason(false, Some("down"), 1), Some(UncheckedReason::Failed("down")));
        assert_eq!(
            [unchecked_reason(false, None, 1), unchecked_reason(false, None, 0)],
            [Some(UncheckedReason::Disconnected), None]
        );
    }
}
