//! Decides which copies of a cluster a merge must open.
//!
//! A *copy* is a backup of the cluster: a chain in the backup store, or a local file. The decision
//! combines what is recorded about the copy with what the running cluster says about it.

/// What the database and the store have recorded about a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A front end has found that the cluster lacks writes of this copy.
    Abandoned,
    /// The copy is the cluster's last one in a generation whose writes the database has lost.
    EndsLostHistory {
        /// Whether it is also the cluster's newest copy in the installation's own store. Front ends
        /// compare the cluster with that copy.
        is_newest: bool,
    },
    /// It is possible that no front end has compared the copy with the cluster, or that the record
    /// of the comparison was lost.
    Unexamined,
    /// Nothing suggests lost writes, or the copy was already merged or given up.
    Other,
}

/// What the running cluster says about a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// The cluster has every write of the copy.
    Continues,
    /// The cluster lacks the copy's last writes, because a recorded restore left them out.
    Left,
    /// The cluster lacks writes of the copy, and no operator has chosen that.
    Diverged,
    /// The cluster cannot tell, or does not answer.
    Unknown,
}

/// What a merge does with a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Leave the copy alone.
    Skip,
    /// Close the record of the abandoned copy, because the cluster has its writes again.
    Settle,
    /// Search the copy for missing key material. An unusable copy does not stop the merge.
    Search,
    /// Bring back what the copy has. An unusable copy keeps the merge from completing.
    Merge,
}

/// Decides what a merge does with one copy. `continuity` is called only if its answer matters.
///
/// A copy that the cluster continues is never searched: if the cluster lacks material from such a
/// copy, the material was destroyed on purpose.
pub fn treatment(
    standing: Standing,
    lacks_material: bool,
    continuity: impl FnOnce() -> Continuity,
) -> Treatment {
    if standing == Standing::Other && !lacks_material {
        return Treatment::Skip;
    }

    match (standing, continuity()) {
        (Standing::Abandoned, Continuity::Continues) => Treatment::Settle,
        (_, Continuity::Continues) => Treatment::Skip,
        (Standing::Abandoned | Standing::EndsLostHistory { is_newest: false }, _)
        | (Standing::EndsLostHistory { .. }, Continuity::Diverged | Continuity::Left)
        | (Standing::Unexamined, Continuity::Diverged) => Treatment::Merge,
        _ if lacks_material => Treatment::Search,
        _ => Treatment::Skip,
    }
}

#[cfg(test)]
mod tests {
    use super::Continuity::{Continues, Diverged, Left, Unknown};
    use super::Treatment::{Merge, Search, Settle, Skip};
    use super::*;

    #[test]
    fn a_copy_is_opened_for_lost_writes_or_missing_material_and_never_if_it_is_an_ancestor() {
        let [newest, older] =
            [true, false].map(|is_newest| Standing::EndsLostHistory { is_newest });
        for (standing, lacks_material, expected) in [
            (Standing::Abandoned, false, [Settle, Merge, Merge, Merge]),
            (newest, false, [Skip, Merge, Merge, Skip]),
            (older, false, [Skip, Merge, Merge, Merge]),
            (Standing::Unexamined, false, [Skip, Skip, Merge, Skip]),
            (Standing::Unexamined, true, [Skip, Search, Merge, Search]),
            (Standing::Other, true, [Skip, Search, Search, Search]),
            (Standing::Other, false, [Skip; 4]),
        ] {
            let found = [Continues, Left, Diverged, Unknown]
                .map(|it| treatment(standing, lacks_material, || it));
            assert_eq!(found, expected, "{standing:?}");
        }
    }
}
