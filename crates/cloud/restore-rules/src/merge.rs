//! Which copies of a cluster a merge opens.

/// What is on record about a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A front end has found that the cluster lacks its writes.
    Abandoned,
    /// It ends a stream of a history that the database has lost.
    EndsLostHistory {
        /// Whether it is the stream's newest in the own store, with which a front end compares the cluster.
        is_newest: bool,
    },
    /// No front end may have compared it with the cluster, or the record of that may be lost.
    Unexamined,
    /// Nothing, or that it was merged or given up.
    Other,
}

/// What the running cluster says about a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// It has every write of the copy.
    Continues,
    /// A recorded restore has left the copy's last writes out.
    Left,
    /// The copy has writes that it lacks, and nobody has decided so.
    Diverged,
    /// It cannot tell.
    Unknown,
}

/// What a merge does with a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Nothing.
    Skip,
    /// It closes the record, because the cluster has the writes again.
    Settle,
    /// It looks for missing material, and goes on if the copy is unusable.
    Search,
    /// It must bring back what the copy has.
    Merge,
}

/// `continuity` is asked only if it matters. Material that a cluster lacks although it continues a copy
/// was destroyed on purpose.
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
