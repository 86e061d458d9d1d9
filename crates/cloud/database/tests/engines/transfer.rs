//! Tests of full exports, incremental exports and imports.

use std::cell::Cell;
use std::time::Duration;

use casemate_aws_wire::AccountId;
use casemate_database::{Database, Entry, Error, Export, Import, Since};

use crate::servers::{Servers, connect, run_sql};
use crate::{Item, SCHEMA, item, open};

pub(crate) async fn entries(mut export: Export) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some(batch) = export.next().await.unwrap() {
        entries.extend(batch);
    }
    serde_json::from_str(&serde_json::to_string(&entries).unwrap()).unwrap()
}

pub(crate) async fn contents(database: &Database) -> Vec<Entry> {
    entries(database.export().await.unwrap()).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_database_moves_to_postgres_and_back_through_interruptions() {
    let servers = Servers::get();
    let mut source = open(&servers.sqlite()).await;
    let mut transaction = source.begin().await.unwrap();
    for id in (0..450).map(|it| it.to_string()).chain(["", "é'\"\\", "Z"].map(String::from)) {
        transaction.put(&item(id, 1)).await.unwrap();
    }
    transaction.commit().await.unwrap();
    let blob: Vec<u8> = (0..251).cycle().take(1_100_000).collect();
    source.put_blob("backup", &blob).await.unwrap();
    let expected = contents(&source).await;

    for url in [servers.postgres().await, servers.sqlite()] {
        let export = source.export().await.unwrap();
        let position = export.position().clone();
        for (index, batch) in entries(export).await.chunks(228).enumerate() {
            let mut import = Import::open(&url, "one").await.unwrap();
            assert_eq!(import.checkpoint().map_or(0, |it| it.parse().unwrap()), index);
            import.apply(batch, &(index + 1).to_string()).await.unwrap();
        }

        assert!(matches!(Database::open(&url).await, Err(Error::ImportUnfinished(_))));
        assert!(matches!(Import::open(&url, "two").await, Err(Error::OtherImport(_))));
        Import::open(&url, "one").await.unwrap().finish(&position).await.unwrap();
        assert!(matches!(Import::open(&url, "one").await, Err(Error::NotEmpty)));

        source = open(&url).await;
        assert_eq!(contents(&source).await, expected);
        assert!(source.journal_head().await.unwrap() > position.number);
        assert!(matches!(source.export_since(&position).await.unwrap(), Since::Rewound));
    }

    assert!(source.get_blob("backup").await.unwrap() == Some(blob));
    assert_eq!(source.search::<Item>("all", "", &["449".into()], 5).await.unwrap(), ["449"]);
}

/// Moves amounts between the items of one account, so that their sum stays zero, and deletes an
/// item that reaches zero. Each round also rewrites a blob.
async fn move_amounts(database: &Database, account: u64) {
    let mut seed = account + 1;
    for _ in 0..25 {
        let mut transaction =
            database.begin_for(&AccountId::new(&account.to_string())).await.unwrap();
        for amount in [1, -1] {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let id = format!("{account}/{}", (seed >> 33) % 4);
            match transaction.get::<Item>(&id).await.unwrap().map_or(0, |it| it.value) + amount {
                0 => transaction.delete::<Item>(&id).await.unwrap(),
                value => transaction.put(&item(id, value)).await.unwrap(),
            }
        }
        transaction.commit().await.unwrap();

        let blob = vec![1; usize::try_from((seed >> 40) % 3).unwrap()];
        database.put_blob(&format!("blob-{account}"), &blob).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn every_increment_is_consistent_and_together_they_miss_nothing() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (first, second) = (open(&url).await, open(&url).await);
        let mut copy = Import::open(&servers.sqlite(), "copy").await.unwrap();
        let export = first.export().await.unwrap();
        let mut position = export.position().clone();
        copy.apply(&entries(export).await, "").await.unwrap();

        let written = Cell::new(false);
        let write = async {
            tokio::join!(
                move_amounts(&first, 1),
                move_amounts(&second, 2),
                move_amounts(&second, 3)
            );
            written.set(true);
        };

        let ship = async {
            loop {
                let last = written.get();
                match first.export_since(&position).await.unwrap() {
                    Since::Changed(export) => {
                        assert!(export.position().number > position.number);
                        position = export.position().clone();
                        copy.apply(&entries(export).await, "").await.unwrap();
                        let items = copy.database().all::<Item>().await.unwrap();
                        assert_eq!(items.iter().map(|it| it.value).sum::<i64>(), 0);
                    }
                    Since::Unchanged if last => break,
                    since => assert!(matches!(since, Since::Unchanged)),
                }
            }
        };

        tokio::join!(write, ship);
        let copy = copy.finish(&position).await.unwrap();
        copy.migrate(&SCHEMA).await.unwrap();
        assert_eq!(contents(&copy).await, contents(&first).await);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn the_journal_reports_shipping_rewinds_and_overflow() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        let early = database.export().await.unwrap().position().clone();
        assert!(!database.has_shipped(early.number).await.unwrap());
        database.mark_shipped(&early).await.unwrap();
        assert!(database.shipping().await.unwrap().lag.is_zero());

        database.put_for(&AccountId::new("a"), &item("a", 1)).await.unwrap();
        let head = database.journal_head().await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(!database.has_shipped(head).await.unwrap());
        assert!(!database.shipping().await.unwrap().lag.is_zero());
        let late = database.export().await.unwrap().position().clone();

        // Rewind the journal, as a failover to a replica that lacks the write would. A later write
        // then reuses the revision's number.
        let rewind = "DELETE FROM changes WHERE revision = (SELECT latest FROM revision); \
                      UPDATE revision SET latest = latest - 1; DELETE FROM items";
        run_sql(&mut sql, &format!("BEGIN; {rewind}; COMMIT")).await;
        assert!(matches!(database.export_since(&late).await.unwrap(), Since::Rewound));
        database.put(&item("a", 2)).await.unwrap();
        assert!(matches!(database.export_since(&late).await.unwrap(), Since::Rewound));
        database.mark_shipped(&late).await.unwrap();
        assert_eq!(database.shipping().await.unwrap().shipped.as_ref(), Some(&early));
        let Since::Changed(export) = database.export_since(&early).await.unwrap() else { panic!() };
        database.mark_shipped(export.position()).await.unwrap();
        assert!(database.has_shipped(head).await.unwrap());

        let skip = "UPDATE revision SET latest = latest + 10000; \
                    INSERT INTO changes SELECT latest, '[]' FROM revision";
        run_sql(&mut sql, &format!("BEGIN; {skip}; COMMIT")).await;
        database.put(&item("a", 3)).await.unwrap();
        assert!(matches!(database.export_since(&early).await.unwrap(), Since::Overflowed));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn an_import_writes_only_to_tables_of_records() {
    let servers = Servers::get();
    for url in servers.both().await {
        let mut import = Import::open(&url, "source").await.unwrap();
        let before = contents(import.database()).await;
        for entry in [
            Entry::Table { name: "a; DROP TABLE changes".into() },
            Entry::Table { name: "changes".into() },
            Entry::Deleted { table: "leases".into(), id: "a".into() },
            Entry::Schema { component: "journal".into(), version: 9 },
        ] {
            import.apply(&[Entry::Table { name: "fine".into() }, entry], "1").await.unwrap_err();
        }
        assert_eq!((import.checkpoint(), contents(import.database()).await), (None, before));
    }
}
