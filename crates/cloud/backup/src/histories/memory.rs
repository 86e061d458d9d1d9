//! What a database records about the store's histories.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Ledger, Record};
use casemate_restore_rules::histories::{Ancestry, Mark, Tree, Verdict};
use serde::{Deserialize, Serialize};

use super::branches;
use super::survey::Survey;

/// It is a record, so it rolls back and is restored with the writes that it describes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// Without the line to which the database ships, because that advances with every write.
    pub(crate) ancestry: Ancestry,
    /// A copy of the store's, and those that have yet to reach it.
    pub(crate) marks: Vec<Mark>,
    /// The generations with that verdict, for `status`.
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

    /// The store's tree with the decisions that only the database has. Release 0.6.0 kept them in
    /// the ledger: the open branches, and the last settled ones without their kind.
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
