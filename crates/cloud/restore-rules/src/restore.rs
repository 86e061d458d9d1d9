//! Two decisions of a restore: whether existing HSMs forbid it, and how it reports the keys that
//! it cannot check. [`crate::steps`] has the order of its steps.

use crate::UncheckedReason;

/// What a restore brings back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// `restore all`: the files, the database and the clusters.
    Everything,
    /// `restore database`: the files and the database, beside HSMs that have survived.
    KeepHsms,
    /// `restore copy`: everything, as a staging copy that uses none of the original's addresses,
    /// stores and proxies.
    Copy,
}

/// Returns why a restore of this scope must not run, or `None` if it may. `daemon` is the name of
/// any HSM daemon that exists.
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

/// Returns why a cluster's keys were not compared with the database, or `None` if they were.
///
/// `waits` says that only the customer can restore the cluster, `failure` is the error of asking
/// the cluster, and `unchecked` is the number of keys that were not compared.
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
