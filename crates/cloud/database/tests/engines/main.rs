//! Tests of the journal, exports, imports and locks, on SQLite and on a real PostgreSQL server.
//! `tests/cloud/test_postgres.py` covers failover, TLS and PgBouncer.
#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod authentication;
mod completeness;
mod large_scopes;
mod locks;
mod presumptions;
mod servers;
mod shared_loads;
mod transactions;
mod transfer;
mod unknown_members;
mod views;

use casemate_database::{Database, Migration, Record, Schema};

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Item {
    id: String,
    value: i64,
}

impl Record for Item {
    const TABLE: &'static str = "items";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        "all".into()
    }
}

fn item(id: impl ToString, value: i64) -> Item {
    Item { id: id.to_string(), value }
}

const SCHEMA: Schema = Schema { component: "test", migrations: &[Migration::SearchTable("items")] };

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Head {
    id: String,
}

impl Record for Head {
    const TABLE: &'static str = Item::TABLE;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        "all".into()
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn heads_of_any_length_are_read() {
    let servers = servers::Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        for id in ["é,\"value\":".into(), "x".repeat(1100)] {
            database.put(&item(&id, 1)).await.unwrap();
            let heads = database.get_heads::<Head>(&[id.clone(), "absent".into()], "value").await;
            assert_eq!(heads.unwrap(), [Head { id }]);
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn batches_of_any_size_are_written_and_read() {
    let servers = servers::Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        let scopes = ["none".into(), "all".into(), "nul\0".into()];
        assert!(database.occupied_scopes::<Item>(&scopes).await.unwrap().is_empty());

        for count in [1, 3, 130, 200, 450] {
            let items: Vec<_> = (0..count).map(|id| item(format!("{id:03}"), count)).collect();
            let mut transaction = database.begin().await.unwrap();
            transaction.put_many(&items).await.unwrap();
            transaction.commit().await.unwrap();

            let ids: Vec<_> = items.iter().map(Item::id).chain(["absent".into()]).collect();
            let mut found = database.get_many::<Item>(&ids).await.unwrap();
            found.sort_by_key(Item::id);
            assert_eq!(found, items);
        }

        assert_eq!(database.occupied_scopes::<Item>(&scopes).await.unwrap(), ["all".into()].into());
    }
}

async fn open(url: &str) -> Database {
    let database = Database::open(url).await.unwrap();
    database.migrate(&SCHEMA).await.unwrap();
    database
}
