//! The journal, which lists the records and blobs that writes have changed. Front ends follow it to
//! invalidate their caches, and the backup follows it to export increments. It holds no bodies: an
//! export reads them from a snapshot.
//!
//! A transaction inserts its list of changes into the table `unsealed`, which needs no lock. Within
//! a poll interval, some front end *numbers* the rows that are committed there: it moves their
//! changes to the table `changes`, as new *revisions* with consecutive numbers. Revisions therefore
//! have no gaps and appear in order, although writers do not wait for each other. The table
//! `revision` has one row, with the latest number and a count (`seals`) of the numberings.
//!
//! A *history* is one sequence of revisions. After a failover to a lagging standby, the database
//! reuses revision numbers for other writes, so two histories can *fork*. Each revision begins with
//! a random stamp, which tells such revisions apart.
//!
//! Triggers add changes of blobs to the journal. One more trigger made the writers of release 0.3.0
//! exclude all others. It stays, because dropping it would need a migration.

pub(crate) mod bookmark;
pub(crate) mod feed;
pub(crate) mod lost;
pub(crate) mod position;
mod publication;
pub(crate) mod published;
pub(crate) mod withheld;

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{UnixMillis, ids};
use serde::{Deserialize, Serialize};

use self::published::WriteId;
use crate::engine::{Connection, Engine, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Migration, Result, Schema};

/// The number of revisions that the journal retains. A front end that falls further behind empties
/// its caches, and a backup starts over with a full export.
pub(crate) const REVISIONS_KEPT: i64 = 10_000;
const CHANGES_PER_REVISION: usize = 100;
/// The `table` of a change to a blob.
pub(crate) const BLOBS: &str = "blobs";
/// The journal's tables, all of which the poll reads.
pub(crate) const TABLES: [&str; 3] = ["revision", "changes", "unsealed"];
pub(crate) const COMPONENT: &str = "journal";

macro_rules! schema {
    ($triggers:literal) => {
        // The journal is a separate component, because release 0.3.0 refuses a later version of a
        // component that it knows. The tables may already exist if a dump from that release was
        // restored over this database.
        Schema {
            component: COMPONENT,
            migrations: &[Migration::Sql(concat!(
                "CREATE TABLE IF NOT EXISTS unsealed (records TEXT NOT NULL);
                 CREATE TABLE IF NOT EXISTS properties (name {key} PRIMARY KEY, value TEXT NOT NULL);
                 DELETE FROM properties;
                 ALTER TABLE revision ADD COLUMN seals BIGINT NOT NULL DEFAULT 0;
                 UPDATE revision SET latest = latest + 1;
                 INSERT INTO changes SELECT latest, '[]' FROM revision;",
                $triggers
            ))],
        }
    };
}

const SQLITE: Schema = schema!(
    "CREATE TRIGGER blob_inserted AFTER INSERT ON blobs WHEN NEW.part = 0 BEGIN
       INSERT INTO unsealed VALUES (json_array(json_object('table', 'blobs', 'id', NEW.name, 'scope', '')));
     END;
     CREATE TRIGGER blob_deleted AFTER DELETE ON blobs WHEN OLD.part = 0 BEGIN
       INSERT INTO unsealed VALUES (json_array(json_object('table', 'blobs', 'id', OLD.name, 'scope', '')));
     END;"
);

const POSTGRES: Schema = schema!(
    "CREATE OR REPLACE FUNCTION journal_blob() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       INSERT INTO unsealed VALUES (CAST(json_build_array(json_build_object(
         'table', 'blobs', 'id', COALESCE(NEW.name, OLD.name), 'scope', '')) AS TEXT));
       RETURN NULL;
     END $$;
     CREATE TRIGGER blob_inserted AFTER INSERT ON blobs
       FOR EACH ROW WHEN (NEW.part = 0) EXECUTE FUNCTION journal_blob();
     CREATE TRIGGER blob_deleted AFTER DELETE ON blobs
       FOR EACH ROW WHEN (OLD.part = 0) EXECUTE FUNCTION journal_blob();
     CREATE OR REPLACE FUNCTION exclude_all_writers() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       PERFORM pg_advisory_xact_lock(2223, 0);
       RETURN NULL;
     END $$;
     CREATE TRIGGER first_release_writes AFTER UPDATE ON revision
       FOR EACH ROW WHEN (NEW.seals = OLD.seals) EXECUTE FUNCTION exclude_all_writers();"
);

pub(crate) fn schema(engine: Engine) -> &'static Schema {
    match engine {
        Engine::Sqlite => &SQLITE,
        Engine::Postgres => &POSTGRES,
    }
}

/// Names a record or blob that was inserted, replaced or deleted.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) table: String,
    pub(crate) id: String,
    pub(crate) scope: String,
    /// The transaction that made the change, if it is known and the only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) write: Option<WriteId>,
}

impl Change {
    pub(crate) fn new(table: &str, id: String, scope: String) -> Self {
        Self { table: table.into(), id, scope, write: None }
    }

    /// Creates the first entry of a revision. It holds the revision's time and a random id, so that
    /// no other history has a revision with the same content. It has the form of a change with an
    /// empty table name, so that release 0.3.0 can parse it.
    fn stamp(time: UnixMillis) -> Self {
        Self::new("", ids::uuid(), time.to_string())
    }

    pub(crate) fn stamped_time(&self) -> Option<UnixMillis> {
        self.table.is_empty().then(|| self.scope.parse().ok()).flatten()
    }
}

pub(crate) fn decode(records: &str) -> Result<Vec<Change>> {
    Ok(serde_json::from_str(records)?)
}

/// Runs `select` on the journal, and adds the ids that its rows list to `changed`, by table.
pub(crate) async fn collect(
    connection: &mut Connection,
    select: Statement<'_>,
    changed: &mut BTreeMap<String, BTreeSet<String>>,
) -> Result<()> {
    for row in connection.fetch(select).await? {
        for change in decode(row.text(0)?)?.into_iter().filter(|it| !it.table.is_empty()) {
            changed.entry(change.table).or_default().insert(change.id);
        }
    }
    Ok(())
}

/// Adds an unnumbered row to the journal, with the transaction's next round trip.
pub(crate) fn append(connection: &mut Connection, changes: &[Change]) -> Result<()> {
    let records = serde_json::to_string(changes)?;
    connection.defer(Statement::new("INSERT INTO unsealed VALUES ($1)").owned_text(records));
    Ok(())
}

pub(crate) async fn latest(connection: &mut Connection) -> Result<i64> {
    connection.one(Statement::new("SELECT latest FROM revision")).await?.integer(0)
}

/// Turns the caller's `own` changes and all unnumbered rows into new revisions, and returns the
/// latest revision. The transaction must hold the lock of `Exclude::Numbering` or
/// `Exclude::Everyone`.
pub(crate) async fn number_changes(connection: &mut Connection, own: &[Change]) -> Result<i64> {
    let mut changes = own.to_vec();
    for row in connection.fetch(Statement::new("DELETE FROM unsealed RETURNING records")).await? {
        changes.extend(decode(row.text(0)?)?);
    }

    let changes = without_repetitions(changes);
    let revisions: Vec<_> = changes.chunks(CHANGES_PER_REVISION).collect();
    if revisions.is_empty() {
        return latest(connection).await;
    }

    add_revisions(connection, &revisions).await
}

/// Sorts the changes, and keeps one for each record and scope.
fn without_repetitions(changes: Vec<Change>) -> Vec<Change> {
    let mut writes = BTreeMap::new();
    for Change { table, id, scope, write } in changes {
        let kept = writes.entry((table, id, scope)).or_insert(write);
        kept.take_if(|kept| Some(*kept) != write);
    }
    writes
        .into_iter()
        .map(|((table, id, scope), write)| Change { table, id, scope, write })
        .collect()
}

/// Appends one revision for each list of changes, prunes the oldest revisions, and returns the
/// latest revision.
pub(crate) async fn add_revisions(
    connection: &mut Connection,
    revisions: &[&[Change]],
) -> Result<i64> {
    let advance = Statement::new(format!(
        "UPDATE revision SET latest = latest + $1, seals = seals + 1 \
         RETURNING latest - $1, latest, {}",
        connection.dialect().now
    ));
    let row = connection.one(advance.integer(revisions.len())).await?;
    let previous = row.integer(0)?;
    let latest = row.integer(1)?;
    let time = UnixMillis(row.integer(2)?);

    for (revision, changes) in (previous + 1..).zip(revisions) {
        let records = serde_json::to_string(&[&[Change::stamp(time)], *changes].concat())?;
        let insert = Statement::new("INSERT INTO changes VALUES ($1, $2)");
        connection.defer(insert.integer(revision).owned_text(records));
    }

    let prune = Statement::new("DELETE FROM changes WHERE revision <= $1");
    connection.defer(prune.integer(latest - REVISIONS_KEPT));
    Ok(latest)
}

/// Empties the journal, and continues it with an empty revision whose number exceeds `number`.
pub(crate) async fn restart(connection: &mut Connection, number: u64) -> Result<()> {
    connection.execute(Statement::script("DELETE FROM unsealed; DELETE FROM changes")).await?;
    let skip = Statement::new("UPDATE revision SET latest = latest + $1, seals = seals + 1");
    connection.execute(skip.integer(number)).await?;
    add_revisions(connection, &[&[]]).await.map(drop)
}

impl Database {
    /// Returns a revision that includes every write committed so far. If the journal has unnumbered
    /// rows, this numbers them first.
    pub async fn journal_head(&self) -> Result<u64> {
        let select = Statement::new("SELECT latest, (SELECT COUNT(*) FROM unsealed) FROM revision");
        let row = self.shared.pool.connection().one(select).await?;
        if row.integer(1)? == 0 {
            return Ok(row.integer(0)?.unsigned_abs());
        }

        let mut writer = self.writer(Purpose::Write, Exclude::Numbering).await?;
        let latest = number_changes(&mut writer.connection, &[]).await?;
        self.commit(&mut writer).await?;
        Ok(latest.unsigned_abs())
    }
}
