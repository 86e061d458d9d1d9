//! Whether a restore may begin, and what it makes of keys that it cannot check.

use crate::Excuse;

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
pub fn objection(scope: Scope, daemon: Option<&str>) -> Option<String> {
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
pub const fn excuse(waits: bool, failure: Option<&str>, unchecked: usize) -> Option<Excuse<'_>> {
    match failure {
        _ if waits => Some(Excuse::Waiting),
        Some(cause) => Some(Excuse::None(cause)),
        None if unchecked > 0 => Some(Excuse::Disconnected),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keep_hsms_runs_beside_daemons_and_only_there() {
        for scope in [Scope::Everything, Scope::KeepHsms, Scope::Copy] {
            assert_eq!(objection(scope, Some("hsm")).is_none(), scope == Scope::KeepHsms);
            assert_eq!(objection(scope, None).is_some(), scope == Scope::KeepHsms);
        }
    }

    #[test]
    fn a_silent_cluster_is_excused_only_while_it_waits_for_its_customer() {
        assert_eq!(excuse(true, Some("down"), 1), Some(Excuse::Waiting));
        assert_eq!(excuse(false, Some("down"), 1), Some(Excuse::None("down")));
        assert_eq!(
            [excuse(false, None, 1), excuse(false, None, 0)],
            [Some(Excuse::Disconnected), None]
        );
    }
}
