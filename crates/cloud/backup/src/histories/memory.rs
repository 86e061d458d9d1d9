//! The record in which a database remembers its ancestry and the decisions about stored histories.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Ledger, Record};
use casemate_restore_rules::histories::{Ancestry, Mark, Tree, Verdict};
use serde::{Deserialize, Serialize};

use super::branches;
use super::survey::Survey;

/// What the database remembers from its comparisons with the store.
///
/// This is an ordinary record, so it is rolled back and restored together with the writes that it
/// describes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// The writes that the database contains. The line to which it currently ships is left out,
    /// because that line advances with every write.
    pub(crate) ancestry: Ancestry,
    /// A copy of the store's discard marks, plus the marks that have not reached the store yet.
    pub(crate) marks: Vec<Mark>,
    /// The generations with the verdict `Unexplained`, which `status` reports.
    pub(crate) unexplained: Vec<u64>,
}

impl Record for Memory {
    const TABLE: &'static str = Ledger::TABLE;

    fn id(&self) -> String {
        Self::ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl Memory {
    pub(crate) const ID: &str = "histories";

    /// Returns the store's tree of histories, with the decisions added that only the database has.
    ///
    /// Those are the marks in this record, and the decisions that release 0.6.0 kept in the ledger.
    /// That release recorded the open branches and the last settled ones, but not whether a settled
    /// branch was merged or discarded.
    pub(crate) fn complete(
        &self,
        survey: &Survey,
        ledger: &Ledger,
        current: &Ancestry,
        now: UnixMillis,
    ) -> Tree {
        let mut tree = survey.tree.clone();
        tree.learn(&self.marks);

        let mut settled = Ancestry::default();
        for (history, head) in survey.iter() {
            if ledger.settled.branches.iter().any(|it| it.head == head.position) {
                settled.join(&history.ancestry);
            }
        }

        // An unexplained history counts as discarded if the ledger has settled it. It is open if
        // the ledger says so, or if it is the newest history in the store.
        let newest = survey.tree.histories.last().map(|it| &it.line);
        for (history, verdict) in tree.clone().judge(current) {
            let line = &history.line;
            if verdict != Verdict::Unexplained {
                continue;
            }

            if settled.revision(line) >= history.end() {
                tree.discard(line, history.end(), current, now);
            } else if newest == Some(line)
                || ledger.open.branches.iter().any(|it| branches::line(it) == *line)
            {
                tree.reopen(line);
            }
        }
        tree
    }
}
