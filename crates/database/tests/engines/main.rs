//! The journal, exports, imports and locks, on SQLite and on a real PostgreSQL server.
//! `tests/cloud/test_postgres.py` covers failover, TLS and PgBouncer.
#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod locks;
mod servers;
mod transfer;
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

async fn open(url: &str) -> Database {
    let database = Database::open(url).await.unwrap();
    database.migrate(&SCHEMA).await.unwrap();
    database
}
