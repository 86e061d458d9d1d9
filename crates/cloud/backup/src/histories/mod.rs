//! Compares a database with the store's histories, and records the result in both. The verdicts
//! come from [`casemate_restore_rules::histories`].

mod branches;
pub(crate) mod memory;
pub(crate) mod survey;

use std::fmt;
use std::sync::Arc;

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_database::{Branch, Database, Ledger, LostWrites, Position, Record as _};
use casemate_restore_rules::histories::{Ancestry, DatabaseHistory, Line, Tree, Verdict};
use tokio::runtime::Handle;

use self::memory::Memory;
use self::survey::{Head, Survey};
use crate::catalog::Catalog;
use crate::object::Header;
use crate::ship::chain::Writer;
use crate::ship::generation;
use crate::{Error, Identity, Result, Store, layout, own_generation};

/// A history of the database in the store.
#[derive(Clone, Debug)]
pub struct StoredHistory {
    /// Its line and ancestry.
    pub history: DatabaseHistory,
    /// What has become of it.
    pub verdict: Verdict,
    /// Its newest backup.
    pub head: Position,
    /// The front end that wrote that.
    pub writer: Option<String>,
}

impl fmt::Display for StoredHistory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (generation, time) =
            (self.history.line.generation, Timestamp(self.head.time).iso8601());
        let writer = self.writer.as_deref().unwrap_or("an earlier release");
        write!(out, "generation {generation}, which {writer} wrote up to {time}")
    }
}

/// An operator's decision.
pub enum Decision<'a> {
    /// Gives up these histories, as far as they had been written when they were listed.
    Discard(&'a [StoredHistory]),
    /// Undoes a discard, or opens an unexplained history.
    Reopen(&'a Line),
}

/// One comparison of a database with a store.
pub(crate) struct Review<'a> {
    catalog: &'a Catalog,
    database: &'a Database,
    pub(crate) survey: Survey,
    stored: Vec<Position>,
    located: Ancestry,
    now: UnixMillis,
}

pub(crate) fn list(survey: &Survey, tree: &Tree, current: &Ancestry) -> Vec<StoredHistory> {
    let describe =
        |((history, verdict), head): ((&DatabaseHistory, Verdict), &Head)| StoredHistory {
            history: history.clone(),
            verdict,
            head: head.position.clone(),
            writer: head.writer.clone(),
        };
    tree.judge(current).into_iter().zip(&survey.heads).map(describe).collect()
}

impl<'a> Review<'a> {
    pub(crate) fn new(catalog: &'a Catalog, database: &'a Database) -> Result<Self> {
        let stored = catalog.runtime.block_on(database.stored_positions())?;
        let survey = Survey::take(catalog)?;
        let located = survey.locate(catalog, database, &stored)?;
        let now = catalog.runtime.block_on(database.now())?;
        Ok(Self { catalog, database, survey, stored, located, now })
    }

    /// The tree with every decision, and the database's ancestry.
    pub(crate) fn combine(&self, memory: &Memory, ledger: &Ledger) -> (Tree, Ancestry) {
        let mut current = self.located.clone();
        current.join(&memory.ancestry);
        (memory.complete(&self.survey, ledger, &current, self.now), current)
    }

    pub(crate) fn read(&self) -> Result<(Tree, Ancestry)> {
        let (runtime, database) = (&self.catalog.runtime, self.database);
        let memory = runtime.block_on(database.get(Memory::ID))?.unwrap_or_default();
        Ok(self.combine(&memory, &runtime.block_on(database.get(Ledger::ID))?.unwrap_or_default()))
    }

    /// Whether the database may add to a generation. It must descend from the generation's end, also
    /// if that has left the store, or two histories would use the same revisions of one line.
    pub(crate) fn continues(&self, generation: u64) -> bool {
        let mut all = self.survey.tree.histories.iter();
        match self.survey.history(generation) {
            Some(DatabaseHistory { line, .. }) => {
                all.all(|it| it.ancestry.revision(line) <= self.located.revision(line))
            }
            None => all.all(|it| it.line.generation < generation),
        }
    }

    /// Whether the database has been in uninterrupted use since `time`.
    fn was_in_use(&self, time: UnixMillis) -> bool {
        let age = u128::try_from(self.now.millis_since(time)).unwrap_or(u128::MAX);
        self.database.continuous_for().is_some_and(|it| it.as_millis() > age)
    }

    /// Records the verdicts in the database, which goes on shipping to the generation `continued`.
    /// It must precede each term of shipping, because the next shipment replaces the database's
    /// record of the last one.
    pub(crate) fn record(
        &self,
        continued: Option<u64>,
        decision: Option<Decision<'_>>,
    ) -> Result<Tree> {
        let (runtime, database) = (&self.catalog.runtime, self.database);
        let _context = runtime.enter();
        let incarnation = runtime.block_on(database.incarnation())?;
        for shipped in self.stored.iter().filter(|it| it.incarnation == incarnation) {
            if runtime.block_on(database.lacks(shipped))? {
                return Err(Error::other(
                    "the database was replaced during its comparison with the store",
                ));
            }
        }
        let mut tx = runtime.block_on(database.begin_named(Ledger::TABLE))?;
        let before: Memory = runtime.block_on(tx.get(Memory::ID))?.unwrap_or_default();
        let mut ledger: Ledger = runtime.block_on(tx.get(Ledger::ID))?.unwrap_or_default();
        let (mut tree, mut ancestry) = self.combine(&before, &ledger);
        match decision {
            Some(Decision::Discard(histories)) => {
                for StoredHistory { history, .. } in histories {
                    // The store may have lost the end that was reported.
                    let known =
                        ledger.open.branches.iter().filter(|it| branches::line(it) == history.line);
                    let end = known.map(|it| it.head.number).fold(history.end(), u64::max);
                    tree.discard(&history.line, end, &ancestry, self.now);
                }
            }
            Some(Decision::Reopen(line)) => tree.reopen(line),
            None => {}
        }
        let listed = list(&self.survey, &tree, &ancestry);
        let known = &ledger.open.branches;
        let is_lost = |it: &Branch| tree.has_lost(&branches::line(it), it.head.number, &ancestry);
        let was_in_use = |time| self.was_in_use(time);
        let open = branches::after_comparison(known, is_lost, &listed, &self.stored, was_in_use);
        if open != *known {
            ledger.open.branches = open;
            runtime.block_on(tx.put(&ledger))?;
        }
        if let Some(generation) = continued.filter(|it| self.continues(*it)) {
            ancestry = ancestry.without(&Line { generation, incarnation: incarnation.clone() });
        }
        // Every backup names its own incarnation, and an empty database must stay empty.
        ancestry = ancestry.without(&Line { generation: 0, incarnation });
        ancestry.join(&before.ancestry);
        ancestry.trim(|line| listed.iter().any(|it| it.history.line == *line));
        let unexplained = listed.iter().filter(|it| it.verdict == Verdict::Unexplained);
        let unexplained = unexplained.map(|it| it.history.line.generation).collect();
        let memory = Memory { ancestry, marks: tree.marks().to_vec(), unexplained };
        if memory != before {
            runtime.block_on(tx.put(&memory))?;
        }
        runtime.block_on(tx.commit())?;
        Ok(tree)
    }

    /// Writes the marks to the store, unless it has them.
    pub(crate) fn publish(&self, writer: &Writer, tree: &Tree) -> Result<()> {
        if tree.marks() == self.survey.tree.marks() {
            return Ok(());
        }
        let name = layout::marks(self.survey.last_marks + 1);
        let cursor = Some(serde_json::to_string(tree.marks())?);
        let header = Header { name: name.clone(), time: self.now, cursor, ..Header::default() };
        writer.put(&name, writer.identity.seal(header, &[], false)?.bytes.into())
    }
}

/// The histories in an installation's own store, for a command. The methods block.
pub struct Histories {
    pub(crate) writer: Writer,
    pub(crate) database: Database,
}

impl Histories {
    /// Fails if the store has later credentials than `identity`.
    pub fn open(
        store: Store,
        identity: Identity,
        database: &Database,
        runtime: &Handle,
    ) -> Result<Self> {
        let catalog = Catalog::new(store, runtime.clone(), identity.signer());
        let writer = Writer::for_command(catalog, Arc::new(identity), database);
        generation::succeed(&writer)?;
        generation::check_not_retired(&writer)?;
        Ok(Self { writer, database: database.clone() })
    }

    /// The oldest first. It writes nothing.
    pub fn list(&self) -> Result<Vec<StoredHistory>> {
        let review = Review::new(&self.writer.catalog, &self.database)?;
        let (tree, current) = review.read()?;
        Ok(list(&review.survey, &tree, &current))
    }

    /// Brings the database's ledger and the store's marks up to date.
    pub fn record(&self, decision: Option<Decision<'_>>) -> Result<()> {
        let Self { writer, database } = self;
        let attempt = |decision| {
            let own = writer.catalog.runtime.block_on(own_generation(database))?;
            let review = Review::new(&writer.catalog, database)?;
            review.publish(writer, &review.record(own, decision)?)
        };
        match attempt(decision) {
            // A front end has published at the same moment.
            Err(Error::Diverged(_)) => attempt(None),
            result => result,
        }
    }
}

/// Records that the database has the writes of `merged` now, and closes them in the ledger. The
/// next backup tells the store.
pub async fn record_merge(
    database: &Database,
    merged: &Ancestry,
    handled: &LostWrites,
) -> Result<()> {
    let mut tx = database.begin_named(Ledger::TABLE).await?;
    let mut memory: Memory = tx.get(Memory::ID).await?.unwrap_or_default();
    let mut ledger: Ledger = tx.get(Ledger::ID).await?.unwrap_or_default();
    memory.ancestry.join(merged);
    ledger.settle(handled);
    ledger.open.branches.retain(|it| branches::is_open(it, &memory));
    tx.put(&memory).await?;
    tx.put(&ledger).await?;
    Ok(tx.commit().await?)
}

/// Records which writes a restored database has. The store in use cannot show that if it is a copy
/// that ends before the restore point.
pub async fn record_restore(database: &Database, restored: &Ancestry) -> Result<()> {
    let mut tx = database.begin_named(Ledger::TABLE).await?;
    let mut memory: Memory = tx.get(Memory::ID).await?.unwrap_or_default();
    memory.ancestry.join(restored);
    tx.put(&memory).await?;
    Ok(tx.commit().await?)
}

/// The generations that an earlier release may have merged or discarded, by the last comparison.
pub async fn unexplained_generations(database: &Database) -> Result<Vec<u64>> {
    Ok(database.get::<Memory>(Memory::ID).await?.unwrap_or_default().unexplained)
}
