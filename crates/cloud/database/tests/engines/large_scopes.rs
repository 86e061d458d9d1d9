//! Tests of work on more rows than one statement may handle. The sizes lie on both sides of the
//! page boundaries.

use casemate_aws_wire::{AccountId, UnixSeconds};
use casemate_database::{Migration, Owned, Record, Schema};

use crate::servers::{Servers, Sql, connect, run_sql};
use crate::{Item, item, open};

const RELATED: Schema =
    Schema { component: "related", migrations: &[Migration::Tables(&["parts", "copies"])] };

/// A copy of an item, with the same id in another table.
#[derive(serde::Serialize, serde::Deserialize)]
struct Copy(Item);

impl Record for Copy {
    const TABLE: &'static str = "copies";

    fn id(&self) -> String {
        self.0.id()
    }

    fn scope(&self) -> String {
        "copies".into()
    }
}

/// Inserts `count` rows. The expressions in `columns` can use `n`, which counts up from 1,000,000.
async fn insert(sql: &mut Sql, table: &str, count: usize, columns: &str) {
    let last = 999_999 + count;
    let script = format!(
        "WITH RECURSIVE numbers (n) AS (SELECT 1000000 UNION ALL SELECT n + 1 FROM numbers WHERE n < {last}) \
         INSERT INTO {table} SELECT {columns} FROM numbers"
    );
    run_sql(sql, &script).await;
}

async fn insert_items(sql: &mut Sql, count: usize) {
    let columns = r#"'' || n, 'all', '{"id":"' || n || '","value":' || (n % 10000) || '}'"#;
    run_sql(sql, "DELETE FROM items").await;
    insert(sql, "items", count, columns).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_list_of_several_pages_has_each_record_once() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        for count in [2_000, 4_001] {
            insert_items(&mut sql, count).await;
            let expected = (0..).take(count).map(|number| item(1_000_000 + number, number));
            let expected = Vec::from_iter(expected);

            assert!(database.list::<Item>("all").await.unwrap() == expected);
            assert!(database.all::<Item>().await.unwrap() == expected);
            assert!(database.begin().await.unwrap().list::<Item>("all").await.unwrap() == expected);
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn the_bytes_of_an_account_are_those_of_all_its_pages_and_of_no_other_account() {
    const ITEMS: Owned = Owned::by_scope("items");
    const PARTS: Owned = Owned::under("parts", &ITEMS);
    const TABLES: [Owned; 3] = [ITEMS, PARTS, Owned::copies("copies", &PARTS)];

    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        database.migrate(&RELATED).await.unwrap();

        // The bodies of each table have a different length, so the sum shows which rows were
        // counted.
        insert(&mut sql, "items", 2_021, "'key' || n, '11/' || (n % 3), 'a'").await;
        insert(&mut sql, "items", 20, "'global' || n, '11', 'a'").await;
        insert(&mut sql, "parts", 2_100, "'many' || n, 'key1002020', 'bbb'").await;
        insert(&mut sql, "parts", 300, "'single' || n, 'key' || n, 'bbb'").await;
        insert(&mut sql, "copies", 2_050, "'many' || n, '', 'ccccccc'").await;
        insert(&mut sql, "items", 5, "'foreign' || n, '12/a', 'a'").await;
        insert(&mut sql, "parts", 5, "'foreign' || n, 'foreign' || n, 'bbb'").await;
        insert(&mut sql, "copies", 5, "'foreign' || n, '', 'ccccccc'").await;

        let mut measured = Vec::new();
        for account in ["10", "11", "12"] {
            measured.push(database.stored_bytes(&AccountId::new(account), &TABLES).await.unwrap());
        }
        assert_eq!(measured, [0, 2_041 + 2_400 * 3 + 2_050 * 7, 5 * 11]);
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "needs PostgreSQL, and writes 100,000 rows"]
    async fn counts_searches_and_deletions_cover_every_slice() {
        let servers = Servers::get();
        for url in servers.both().await {
            let (database, mut sql) = (open(&url).await, connect(&url).await);
            database.migrate(&RELATED).await.unwrap();
            insert_items(&mut sql, 100_001).await;
            assert_eq!(database.count::<Item>("all").await.unwrap(), 100_001);

            // These ids are at the beginnings and in the middles of the search's slices.
            let ids = Vec::from_iter((100..=110).map(|number| format!("{number}0000")));
            let words = [":0}".to_owned()];
            assert_eq!(database.search::<Item>("all", "", &words, 100).await.unwrap(), ids);
            assert_eq!(
                database.search::<Item>("all", &ids[0], &words, 5).await.unwrap(),
                ids[1..6]
            );
            assert_eq!(database.mentioning::<Item>(":0}", "").await.unwrap().len(), ids.len());

            insert_items(&mut sql, 10_001).await;
            insert(&mut sql, "copies", 10_002, "'' || n, 'copies', '{}'").await;
            let mut transaction = database.begin().await.unwrap();
            transaction.delete_matching::<Copy, Item>("all").await.unwrap();
            transaction.delete_scope::<Item>("all").await.unwrap();
            transaction.commit().await.unwrap();

            assert_eq!(database.count::<Item>("all").await.unwrap(), 0);
            assert_eq!(database.count::<Copy>("copies").await.unwrap(), 1);
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL, and writes 100,000 rows"]
    async fn a_stream_of_the_history_is_added_up_across_statements() {
        let servers = Servers::get();
        for url in servers.both().await {
            let (database, mut sql) = (open(&url).await, connect(&url).await);
            database.migrate_history().await.unwrap();
            insert(&mut sql, "event_history", 10, "'a', 1, n, 0, 2, ''").await;
            insert(&mut sql, "event_history", 100_000, "'b', 0, n + 5, 0, 3, ''").await;
            insert(&mut sql, "event_history", 1, "'b', 1, n, 0, 4, ''").await;

            let streams = database.history_streams().await.unwrap();
            let sums = Vec::from_iter(streams.iter().map(|it| (it.bytes, it.first_second)));
            let first = |offset: i64| UnixSeconds(1_000_000 + offset);
            assert_eq!(sums, [(20, first(0)), (300_000, first(5)), (4, first(0))]);
        }
    }
}
