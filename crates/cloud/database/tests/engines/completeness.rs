//! Tests that an export has every record, whatever an administrator or a later release has done to
//! the schema.

use std::time::Duration;

use casemate_aws_wire::AccountId;
use casemate_database::{
    Database, Entry, Error, Gap, Import, Migration, Position, Reference, Schema, Since,
};

use crate::servers::{Servers, connect, run_sql};
use crate::transfer::{contents, entries};
use crate::{Item, item, open};

const LATER: Schema = Schema { component: "later", migrations: &[Migration::Tables(&["later"])] };

fn records(entries: Vec<Entry>) -> Vec<String> {
    let name = |entry| match entry {
        Entry::Record { table, id, .. } => Some(format!("{table} {id}")),
        _ => None,
    };
    entries.into_iter().filter_map(name).collect()
}

async fn position(database: &Database) -> Position {
    database.export().await.unwrap().position().clone()
}

async fn increment(database: &Database, position: &Position) -> Vec<String> {
    match database.export_since(position).await.unwrap() {
        Since::Changed(export) => records(entries(export).await),
        _ => Vec::new(),
    }
}

/// The SQL with which a program that knows `table` would write a record and its journal entry.
fn insert(table: &str) -> String {
    format!(
        r#"INSERT INTO {table} VALUES ('a', '', '{{}}');
        INSERT INTO unsealed VALUES ('[{{"table":"{table}","id":"a","scope":""}}]')"#
    )
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn no_change_of_the_catalog_hides_a_table_or_stops_the_journal() {
    let servers = Servers::get();
    for (url, change, is_hidden) in [
        (servers.sqlite(), "DROP INDEX items_by_scope", true),
        (servers.postgres_alone().await, "DROP INDEX items_by_scope", true),
        (servers.postgres_alone().await, "CREATE SCHEMA casemate", true),
        (servers.postgres_alone().await, "CREATE TABLE saved AS SELECT * FROM items", false),
        (servers.postgres_alone().await, "CREATE PUBLICATION upgrade FOR ALL TABLES", false),
    ] {
        let running = open(&url).await;
        running.put(&item("before", 1)).await.unwrap();
        let start = position(&running).await;

        run_sql(&mut connect(&url).await, change).await;
        running.put_for(&AccountId::new("a"), &item("after", 1)).await.unwrap();
        assert_eq!(increment(&running, &start).await, ["items after"], "{change}");

        let hidden = running.tables_hidden_from_earlier_releases().await.unwrap();
        assert_eq!(hidden.contains(&"items".into()), is_hidden, "{change}");

        let opened = [running, Database::open(&url).await.unwrap(), open(&url).await];
        for database in opened {
            let found = records(contents(&database).await);
            assert_eq!(found, ["items after", "items before"], "{change}");
        }
        assert!(matches!(Import::open(&url, "one").await, Err(Error::NotEmpty)), "{change}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_published_journal_of_an_earlier_release_is_reported_until_it_is_repaired() {
    let servers = Servers::get();
    let url = servers.postgres_alone().await;
    let (database, mut sql) = (open(&url).await, connect(&url).await);

    let publish =
        "ALTER TABLE unsealed REPLICA IDENTITY DEFAULT; CREATE PUBLICATION p FOR ALL TABLES";
    run_sql(&mut sql, publish).await;
    run_sql(&mut sql, "BEGIN; LOCK TABLE unsealed IN ACCESS SHARE MODE").await;
    database.put_for(&AccountId::new("a"), &item("a", 1)).await.unwrap();

    let wait_until = async |has_failure: bool| {
        while database.state().failure.is_some_and(|it| it.contains("replica")) != has_failure {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait_until(true)).await.unwrap();

    run_sql(&mut sql, "COMMIT").await;
    tokio::time::timeout(Duration::from_secs(60), wait_until(false)).await.unwrap();
    database.put(&item("b", 1)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_later_releases_table_is_exported_and_an_unknown_one_is_reported() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (older, mut sql) = (open(&url).await, connect(&url).await);
        let start = position(&older).await;
        open(&url).await.migrate(&LATER).await.unwrap();
        run_sql(&mut sql, &format!("DROP INDEX later_by_scope; {}", insert("later"))).await;
        assert_eq!(increment(&older, &start).await, ["later a"]);
        assert_eq!(records(contents(&older).await), ["later a"]);
        assert_eq!(older.state().incomplete_export, None);

        let create = "CREATE TABLE odd (id TEXT, scope TEXT, body TEXT)";
        run_sql(&mut sql, &format!("{create}; {}", insert("odd"))).await;
        assert_eq!(increment(&older, &start).await, ["later a"]);
        assert!(older.state().incomplete_export.unwrap().contains("table odd"));

        older.request_full_export().await.unwrap();
        assert!(matches!(older.export_since(&start).await.unwrap(), Since::Overflowed));
        let renewed = position(&older).await;
        older.put(&item("a", 1)).await.unwrap();
        assert_eq!(increment(&older, &renewed).await, ["items a"]);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_full_export_fails_while_the_primary_key_misses_a_row() {
    let servers = Servers::get();
    let url = servers.sqlite();
    let (database, mut sql) = (open(&url).await, connect(&url).await);
    run_sql(&mut sql, "INSERT INTO items VALUES (NULL, 'all', '{}')").await;

    let mut export = database.export().await.unwrap();
    let error = loop {
        match export.next().await {
            Ok(batch) => assert!(batch.is_some()),
            Err(error) => break error,
        }
    };

    assert!(matches!(error, Error::Miscounted { read: 0, counted: 1, .. }), "{error}");
    assert_eq!(database.state().incomplete_export, Some(error.to_string()));

    run_sql(&mut sql, "DELETE FROM items").await;
    contents(&database).await;
    assert_eq!(database.state().incomplete_export, None);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_copy_differs_only_in_what_the_journal_does_not_explain() {
    let servers = Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        let mut transaction = database.begin().await.unwrap();
        transaction.put_many(&Vec::from_iter((100..550).map(|id| item(id, 1)))).await.unwrap();
        transaction.commit().await.unwrap();
        database.put_blob("blob", b"content").await.unwrap();

        let (export, copy_url) = (database.export().await.unwrap(), servers.sqlite());
        let (start, mut copy) =
            (export.position().clone(), Import::open(&copy_url, "copy").await.unwrap());
        copy.apply(&entries(export).await, "").await.unwrap();

        database.delete::<Item>("101").await.unwrap();
        database.put_for(&AccountId::new("a"), &item(600, 1)).await.unwrap();
        assert_eq!(database.compare(copy.database(), &start).await.unwrap(), Some(Vec::new()));

        let damage = "DELETE FROM blobs; DELETE FROM items WHERE id IN ('299', '549'); \
                      UPDATE items SET body = '{}' WHERE id = '300'; \
                      INSERT INTO items VALUES ('', 'all', '{}')";
        run_sql(&mut connect(&copy_url).await, damage).await;
        let gaps = database.compare(copy.database(), &start).await.unwrap().unwrap();
        let ids = Vec::from_iter(gaps.iter().map(|it| it.id.as_str()));
        assert_eq!(ids, ["blob", "", "299", "300", "549"]);
        assert_eq!(copy.database().compare(&database, &start).await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn each_reference_to_a_missing_record_is_a_gap() {
    let servers = Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        let mut transaction = database.begin().await.unwrap();
        transaction
            .put_many(&Vec::from_iter((100..550).map(|id| item(id, id + 1))))
            .await
            .unwrap();
        transaction.commit().await.unwrap();
        let next = |it: Item| vec![Reference::to::<Item>(it.value.to_string())];
        let expected = Gap::new("items", "549", "items 550 is missing");
        assert_eq!(database.follow(next).await.unwrap(), [expected]);
    }
}
