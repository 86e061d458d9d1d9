//! Derives the open branches in the database's ledger from the verdicts on the store's histories.
//!
//! The *ledger* is the database's record of lost writes, and a *branch* is its summary of one open
//! history. The verdicts alone decide whether a history is open. The summary exists for code that
//! cannot read the store, and for front ends of release 0.7.0, which know no other record of a
//! loss. It also remembers an open history that has disappeared from the store.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Branch, Position};
use casemate_restore_rules::histories::{Line, Verdict};

use super::StoredHistory;
use super::memory::Memory;
use super::survey::line_of;

pub(super) fn line(branch: &Branch) -> Line {
    line_of(branch.generation, &branch.head)
}

/// Computes the ledger's new list of open branches from the `known` ones and the `listed`
/// histories.
///
/// If the store has lost the end of a branch, the branch stays unchanged until a merge reports that
/// loss. `stored` holds the positions that the database last shipped or was restored from.
/// `was_in_use` tells whether the database has been in uninterrupted use since a given time.
pub(super) fn after_comparison(
    known: &[Branch],
    is_lost: impl Fn(&Branch) -> bool,
    listed: &[StoredHistory],
    stored: &[Position],
    was_in_use: impl Fn(UnixMillis) -> bool,
) -> Vec<Branch> {
    let gone = Vec::from_iter(known.iter().filter(|it| is_lost(it)));
    let is_open = |it: &&StoredHistory| {
        matches!(it.verdict, Verdict::Open(_))
            && gone.iter().all(|gone| line(gone) != it.history.line)
    };

    let open = listed.iter().filter(is_open).map(|entry| {
        let known = known.iter().find(|known| line(known) == entry.history.line);
        let base = stored.iter().find(|base| base.precedes(&entry.head));
        Branch {
            base: known.map_or(base, |known| known.base.as_ref()).cloned(),
            generation: entry.history.line.generation,
            head: entry.head.clone(),
            writer: entry.writer.clone(),
            is_concurrent: was_in_use(entry.head.time)
                || known.is_some_and(|known| known.is_concurrent),
        }
    });

    gone.iter().copied().cloned().chain(open).collect()
}

/// Whether the next comparison with the store would find the branch open. This uses only what the
/// database remembers, and does not read the store.
pub(super) fn is_open(branch: &Branch, memory: &Memory) -> bool {
    Verdict::of(&line(branch), branch.head.number, &memory.marks, &memory.ancestry).is_open()
}

#[cfg(test)]
mod tests {
    use casemate_restore_rules::histories::{Ancestry, DatabaseHistory, Tree};
    use serde_json::json;

    use super::*;

    fn up_to(revision: u64) -> Ancestry {
        let mut ancestry = Ancestry::default();
        ancestry.add(&Line { generation: 1, incarnation: String::new() }, revision);
        ancestry
    }

    /// The line ends at revision 30, and a merge brings the database to the revision `merged`.
    #[test]
    fn a_merge_closes_a_branch_exactly_if_a_comparison_would() {
        let head = json!({ "incarnation": "", "number": 30, "time": 0, "bound": 30, "digest": "" });
        let branch = json!({ "base": null, "generation": 1, "head": head });
        let branch: Branch = serde_json::from_value(branch).unwrap();
        for (discarded_after, merged, stays_open) in
            [(None, 20, true), (None, 30, false), (Some(20), 15, true), (Some(20), 20, false)]
        {
            let mut tree = Tree::default();
            tree.histories.push(DatabaseHistory {
                line: line(&branch),
                ancestry: up_to(30),
                is_legacy: false,
            });
            if let Some(revision) = discarded_after {
                tree.discard(&line(&branch), 30, &up_to(revision), UnixMillis::EPOCH);
            }

            let ancestry = up_to(merged);
            let marks = tree.marks().to_vec();
            assert_eq!(tree.judge(&ancestry)[0].1.is_open(), stays_open);
            let memory = Memory { ancestry, marks, unexplained: Vec::new() };
            assert_eq!(is_open(&branch, &memory), stays_open, "{discarded_after:?} {merged}");
        }
    }
}
