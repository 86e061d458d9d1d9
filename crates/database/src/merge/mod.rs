//! Brings the writes of a lost history into a database that is in use.
//!
//! A [`Comparison`] finds the records that the lost history changed. The crate that owns a table
//! decides, from a record's three [`Versions`], what to write. The report compares the result with
//! the lost history, so a change that no rule knows is listed and never dropped silently.

mod comparison;
mod difference;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::comparison::{BackupKind, Comparison};
use self::comparison::{Change, Name, Stored};
use crate::authentication::mac::Place;
use crate::engine::Connection;
use crate::records::{self, Selection, select};
use crate::transfer::record_tables;
use crate::{Database, Error, Position, Record, Result, Transaction};

/// Records in one transaction, which excludes every other writer.
const BATCH: usize = 20;

/// One record in three places. `None` means that it does not exist there.
#[derive(Clone, Debug)]
pub struct Versions<R> {
    /// Before the histories diverged. A record from the last seconds before may be absent here.
    pub base: Option<R>,
    /// At the end of the lost history.
    pub lost: Option<R>,
    /// In the database.
    pub current: Option<R>,
}

impl<R> Versions<R> {
    /// The record, if only the lost history has ever had it.
    pub fn created(&self) -> Option<&R> {
        self.lost.as_ref().filter(|_| self.base.is_none() && self.current.is_none())
    }

    /// The database's record, if the lost history has deleted it.
    pub fn deleted(&self) -> Option<&R> {
        self.current.as_ref().filter(|_| self.lost.is_none())
    }

    /// The base, lost and current record, if all exist.
    pub fn all(&self) -> Option<(&R, &R, &R)> {
        Some((self.base.as_ref()?, self.lost.as_ref()?, self.current.as_ref()?))
    }
}

/// What becomes of a record.
#[derive(Debug, PartialEq, Eq)]
pub enum Resolution<R> {
    /// It stays as the database has it.
    Keep,
    /// It gets this content.
    Put(R),
    /// It is deleted.
    Delete,
}

impl<R> From<Option<R>> for Resolution<R> {
    fn from(record: Option<R>) -> Self {
        record.map_or(Self::Keep, Self::Put)
    }
}

/// A line of a merge's report.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reported {
    /// Whether it is a change that the database still lacks.
    pub is_left: bool,
    /// The record's table.
    pub table: String,
    /// The record's id.
    pub id: String,
    /// What was merged, or what is left.
    pub what: String,
}

/// The merge of one generation of a lost history. Repeating a merge is harmless.
pub struct Merge {
    database: Database,
    tables: Vec<String>,
    changes: BTreeMap<Name, Change>,
    missing: BTreeSet<Name>,
    /// The changes that are left out because a version is not authentic, with the cause.
    refused: BTreeMap<Name, String>,
    /// The database's records when the merge began.
    before: BTreeMap<Name, Stored>,
    written: BTreeSet<Name>,
    ignored_tables: BTreeSet<&'static str>,
    ignored_members: BTreeMap<&'static str, &'static [&'static str]>,
    ignored_scopes: BTreeSet<(&'static str, &'static str)>,
    end_time: i64,
}

fn name(table: &str, id: &str) -> Name {
    (table.into(), id.into())
}

impl Merge {
    /// `lost` has the positions of the lost backups, in order.
    pub async fn new(database: &Database, found: Comparison, lost: &[Position]) -> Result<Self> {
        let mut merge = Self {
            database: database.clone(),
            tables: record_tables(&mut database.shared.pool.acquire().await?).await?,
            changes: BTreeMap::new(),
            refused: BTreeMap::new(),
            missing: found.missing,
            before: BTreeMap::new(),
            written: BTreeSet::new(),
            ignored_tables: [crate::journal::lost::TABLE].into(),
            ignored_members: BTreeMap::new(),
            ignored_scopes: BTreeSet::new(),
            end_time: lost.last().map_or(0, |last| last.time),
        };
        for (name, change) in found.changes {
            match merge.admit(&name, change).await {
                Err(Error::Refused(refusal)) => {
                    let what = format!("a version of it is refused: {}", refusal.cause);
                    merge.refused.insert(name, what);
                }
                admitted => admitted?,
            }
        }
        Ok(merge)
    }

    /// The store signs what the database held, so a backup can contain a forged record.
    async fn admit(&mut self, name: &Name, Change { base, lost }: Change) -> Result<()> {
        let change = Change { base: self.verified(name, base)?, lost: self.verified(name, lost)? };
        let stored = self.read(&mut self.database.shared.pool.acquire().await?, name).await?;
        self.before.extend(stored.map(|stored| (name.clone(), stored)));
        self.changes.insert(name.clone(), change);
        Ok(())
    }

    /// The record without its MAC.
    fn verified(&self, (table, id): &Name, stored: Option<Stored>) -> Result<Option<Stored>> {
        let Some(Stored { scope, body }) = stored else { return Ok(None) };
        let place = Place { table, id, scope: &scope };
        let body = self.database.shared.authenticator.verify(place, &body)?.into_owned();
        Ok(Some(Stored { scope, body }))
    }

    /// The shared backups end up to one shipment before the histories diverged. A record that the
    /// journal shows to be unchanged since is its own exact base. Call it only for the generation
    /// in which they diverged, with the same positions.
    pub async fn refine_bases(&mut self, lost: &[Position]) -> Result<()> {
        // The journal of a restored database begins after the fork.
        let incarnation = self.database.incarnation().await?;
        for position in lost.iter().filter(|it| it.incarnation == incarnation) {
            if self.database.lacks(position).await? {
                let written = self.database.written_since_fork(position).await?;
                for (name, change) in &mut self.changes {
                    if written.as_ref().is_some_and(|written| !written.contains(name)) {
                        change.base = self.before.get(name).cloned();
                    }
                }
                break;
            }
        }
        Ok(())
    }

    async fn read(&self, connection: &mut Connection, name: &Name) -> Result<Option<Stored>> {
        let (table, id) = name;
        // This also keeps a name from a backup out of SQL.
        if !self.tables.contains(table) {
            return Ok(None);
        }
        let row = select(connection, table, Selection::Id(id)).await?.pop();
        self.verified(name, row.map(|row| Stored { scope: row.scope, body: row.body }))
    }

    fn parse<R: DeserializeOwned>(stored: Option<&Stored>) -> Result<Option<R>> {
        Ok(stored.map(|stored| serde_json::from_str(&stored.body)).transpose()?)
    }

    /// A record that the lost history did not change has the same three versions.
    fn versions_with<R: DeserializeOwned>(
        &self,
        name: &Name,
        current: Option<&Stored>,
    ) -> Result<Versions<R>> {
        let change = self.changes.get(name);
        let [base, lost] = change.map_or([current; 2], |it| [it.base.as_ref(), it.lost.as_ref()]);
        Ok(Versions {
            base: Self::parse(base)?,
            lost: Self::parse(lost)?,
            current: Self::parse(current)?,
        })
    }

    /// When the lost history ends, by the database's clock.
    #[must_use]
    pub const fn end_time(&self) -> i64 {
        self.end_time
    }

    /// The ids of a table's records that the lost history changed.
    #[must_use]
    pub fn ids(&self, table: &str) -> Vec<String> {
        let names = self.changes.range(name(table, "")..).map(|(name, _)| name);
        names.take_while(|name| name.0 == table).map(|name| name.1.clone()).collect()
    }

    /// The records of a table that the lost history created or changed, as it left them.
    pub fn lost<R: Record>(&self) -> Result<Vec<R>> {
        let ids = self.ids(R::TABLE).into_iter();
        ids.filter_map(|id| {
            self.versions_with::<R>(&name(R::TABLE, &id), None).map(|it| it.lost).transpose()
        })
        .collect()
    }

    /// Starts a transaction that excludes every other writer. End it with [`Self::commit`].
    pub async fn begin(&self) -> Result<Transaction> {
        self.database.begin().await
    }

    /// The versions of a record that the lost history changed, as they were when the merge began.
    pub fn initial_versions<R: Record>(&self, id: &str) -> Result<Versions<R>> {
        let name = name(R::TABLE, id);
        self.versions_with(&name, self.before.get(&name))
    }

    /// Makes the merge write to a copy of its database, for a rehearsal.
    pub fn redirect(&mut self, copy: &Database) {
        self.database = copy.clone();
    }

    /// The versions of a record.
    pub async fn versions<R: Record>(&self, tx: &mut Transaction, id: &str) -> Result<Versions<R>> {
        let name = name(R::TABLE, id);
        self.versions_with(&name, self.read(tx.connection(), &name).await?.as_ref())
    }

    /// Commits, and notes for the report what was written.
    pub async fn commit(&mut self, tx: Transaction) -> Result<()> {
        self.written.extend(tx.changes().iter().map(|it| name(&it.table, &it.id)));
        tx.commit().await
    }

    /// Resolves the changed records of a table on which no other record depends.
    pub async fn resolve<R: Serialize + DeserializeOwned>(
        &mut self,
        table: &'static str,
        decide: impl Fn(&Versions<R>) -> Resolution<R>,
    ) -> Result<()> {
        let ids = if self.tables.iter().any(|it| it == table) { self.ids(table) } else { vec![] };
        for ids in ids.chunks(BATCH) {
            let mut tx = self.begin().await?;
            for id in ids {
                let name = name(table, id);
                let current = self.read(tx.connection(), &name).await?;
                match decide(&self.versions_with(&name, current.as_ref())?) {
                    Resolution::Keep => {}
                    Resolution::Delete => tx.delete_where(table, "id = $1", id).await?,
                    Resolution::Put(record) => {
                        let lost = self.changes.get(&name).and_then(|it| it.lost.clone());
                        let scope = current.or(lost).map(|it| it.scope).unwrap_or_default();
                        let body = serde_json::to_string(&record)?;
                        tx.upsert(table, &[records::Stored { id: id.clone(), scope, body }])
                            .await?;
                    }
                }
            }
            self.commit(tx).await?;
        }
        Ok(())
    }

    /// Adds the records of a table that only the lost history has had.
    pub async fn add_created(&mut self, table: &'static str) -> Result<()> {
        self.resolve(table, |versions: &Versions<Value>| versions.created().cloned().into()).await
    }

    /// Leaves tables out of the report, because they are derived from others or short-lived.
    pub fn ignore_tables(&mut self, tables: &[&'static str]) {
        self.ignored_tables.extend(tables);
    }

    /// Leaves these members of a table's records out of the report, at any depth.
    pub fn ignore_members(&mut self, table: &'static str, members: &'static [&'static str]) {
        self.ignored_members.insert(table, members);
    }

    /// Leaves the lost records of one scope out of the report.
    pub fn ignore_scope(&mut self, table: &'static str, scope: &'static str) {
        self.ignored_scopes.insert((table, scope));
    }

    fn is_reported(&self, table: &str, stored: Option<&Stored>) -> bool {
        let scope = stored.map(|it| it.scope.as_str());
        !self.ignored_tables.contains(table)
            && self.ignored_scopes.iter().all(|it| (it.0, Some(it.1)) != (table, scope))
    }

    fn describe(&self, name: &Name, now: Option<&Stored>) -> Result<[Option<String>; 2]> {
        let mut versions = self.versions_with::<Value>(name, now)?;
        let mut before = Self::parse::<Value>(self.before.get(name))?;
        let ignored = self.ignored_members.get(name.0.as_str()).copied().unwrap_or_default();
        let Versions { base, lost, current } = &mut versions;
        for value in [base, lost, current, &mut before].into_iter().flatten() {
            difference::strip(value, ignored);
        }
        let merged = difference::merged(before.as_ref(), versions.current.as_ref());
        let merged = merged.filter(|_| self.written.contains(name));
        // A rule may adapt a record that it adds to the rest of the database.
        let is_added = before.is_none() && merged.is_some();
        Ok([merged, difference::left(&versions).filter(|_| !is_added)])
    }

    /// What was merged, and what the database still lacks.
    pub async fn report(&self) -> Result<Vec<Reported>> {
        const MISSING: &str = "a generation of the lost history began without it";
        let refused = self.refused.clone().into_iter();
        let mut lines: Vec<_> = refused
            .map(|((table, id), what)| Reported { is_left: true, table, id, what })
            .collect();
        let changed = self.changes.iter().map(|(name, it)| (name, it.lost.as_ref()));
        for (name, lost) in changed.chain(self.missing.iter().map(|name| (name, None))) {
            if !self.is_reported(&name.0, lost) {
                continue;
            }
            let now = self.read(&mut self.database.shared.pool.acquire().await?, name).await?;
            let [merged, left] = if self.missing.contains(name) {
                [None, now.filter(|it| self.is_reported(&name.0, Some(it))).map(|_| MISSING.into())]
            } else {
                self.describe(name, now.as_ref())?
            };
            for (is_left, what) in [(false, merged), (true, left)] {
                let (table, id) = name.clone();
                lines.extend(what.map(|what| Reported { is_left, table, id, what }));
            }
        }
        Ok(lines)
    }
}
