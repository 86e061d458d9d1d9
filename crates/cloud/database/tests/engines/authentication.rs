//! Tests that a record's MAC is checked on every path by which the record is read.

use casemate_crypto::Secret;
use casemate_database::{Database, Error, RecordKeys, Result, Sorted, Trust, Views};

use crate::servers::{Servers, connect, run_sql};
use crate::{Item, item, open};

fn use_keys(database: &Database, current: u8, accepted: &[u8], required: bool) {
    let key = |byte: &u8| Secret::from_slice(&[*byte; 32]);
    let accepted = accepted.iter().map(key).collect();
    database.use_record_keys(RecordKeys { current: key(&current), accepted, required });
}

/// Reads the record `a` in each possible way, and returns for each whether the read was refused
/// with an error that names the record.
async fn refusals(database: &Database) -> [bool; 10] {
    fn named<T>(read: Result<T>) -> bool {
        match read.map(drop) {
            Err(Error::Refused(refusal)) => (&*refusal.table, &*refusal.id) == ("items", "a"),
            other => other.map(|()| false).unwrap(),
        }
    }

    let (ids, mut transaction) = (["a".into()], database.rehearse().await.unwrap());
    [
        named(database.get::<Item>("a").await),
        named(database.get_many::<Item>(&ids).await),
        named(database.list::<Item>("all").await),
        named(database.page::<Item>("all", "", 5).await),
        named(database.scan::<Item>("", 5).await),
        named(database.all::<Item>().await),
        named(database.mentioning::<Item>("value", "other").await),
        named(transaction.get::<Item>("a").await),
        named(transaction.get_many::<Item>(&ids).await),
        named(Views::<Sorted<Item>>::new(database, 1).get("all").await),
    ]
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn every_read_refuses_an_edited_or_moved_record() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        use_keys(&database, 1, &[], true);
        database.put(&item("b", 2)).await.unwrap();

        for body in [
            "replace(body, ':1', ':2')",
            r#"'{"id":"a","value":1}'"#,
            "(SELECT body FROM items WHERE id = 'b')",
            "'value'",
        ] {
            database.put(&item("a", 1)).await.unwrap();
            assert_eq!(refusals(&database).await, [false; 10]);
            assert_eq!(database.refused_records().await.unwrap(), []);

            run_sql(&mut sql, &format!("UPDATE items SET body = {body} WHERE id = 'a'")).await;
            assert_eq!(refusals(&database).await, [true; 10], "{body}");
            assert_eq!(database.refused_records().await.unwrap().len(), 1);
        }

        run_sql(&mut sql, "UPDATE items SET scope = 'other' WHERE id = 'b'").await;
        assert!(matches!(database.list::<Item>("other").await, Err(Error::Refused(_))));
        assert!(matches!(database.get_many::<Item>(&["b".into()]).await, Err(Error::Refused(_))));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn only_the_first_rotation_trusts_what_it_finds() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        let pass = async |trust| {
            let review = database.authenticate_records(trust).await.unwrap();
            (review.rewritten, review.refused_count)
        };
        let ids = (0..450).map(|id| id.to_string()).chain([String::new(), "a".into()]);
        let mut transaction = database.begin().await.unwrap();
        transaction.put_many(&Vec::from_iter(ids.map(|id| item(id, 1)))).await.unwrap();
        transaction.commit().await.unwrap();

        use_keys(&database, 1, &[], false);
        assert_eq!(refusals(&database).await, [false; 10]);
        assert_eq!(pass(Trust::Authentic).await, (452, 0));
        assert_eq!(pass(Trust::Authentic).await, (0, 0));

        use_keys(&database, 2, &[1], true);
        run_sql(&mut sql, "UPDATE items SET body = replace(body, ':1', ':2') WHERE id = 'a'").await;
        assert_eq!(pass(Trust::Authentic).await, (451, 1));
        use_keys(&database, 2, &[], true);
        assert_eq!(database.check_records().await.unwrap().refused_count, 1);
        assert_eq!(pass(Trust::Everything).await, (1, 0));
        assert_eq!(database.get("a").await.unwrap(), Some(item("a", 2)));
    }
}
