//! Tests that the members which a later release has written survive every path by which a record is
//! rewritten.

use casemate_aws_wire::UnixMillis;
use casemate_crypto::Secret;
use casemate_database::{
    Base, Comparison, Conflict, Database, Draft, Entry, Error, Fork, Merge, Record, RecordKeys,
    Rules, Shape, Trust, Writes,
};
use serde_json::{Value, json};

use crate::servers::{Servers, connect, run_sql};
use crate::{Item, item, open};

/// An [`Item`] as raw JSON, including the members that `Item` does not know.
#[derive(serde::Serialize, serde::Deserialize)]
struct Whole(Value);

impl Record for Whole {
    const TABLE: &'static str = Item::TABLE;

    fn id(&self) -> String {
        self.0["id"].as_str().unwrap().into()
    }

    fn scope(&self) -> String {
        "all".into()
    }
}

fn later(id: &str, value: i64, later: i64) -> Value {
    json!({ "id": id, "value": value, "later": later })
}

async fn stored(database: &Database) -> Vec<Value> {
    database.all::<Whole>().await.unwrap().into_iter().map(|it| it.0).collect()
}

fn use_key(database: &Database, current: u8) {
    let [current, old] = [current, 1].map(|it| Secret::from_slice(&[it; 32]));
    database.use_record_keys(RecordKeys { current, accepted: vec![old], required: true });
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn every_write_keeps_them() {
    let servers = Servers::get();
    for url in servers.both().await {
        let database = open(&url).await;
        use_key(&database, 1);
        for id in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            database.put(&Whole(later(id, 0, 7))).await.unwrap();
        }

        database.put(&item("a", 1)).await.unwrap();
        database.update("b", |it: &mut Item| it.value = 1).await.unwrap();

        let (mut transaction, mut writes) = (database.begin().await.unwrap(), Writes::default());
        transaction.get::<Item>("c").await.unwrap();
        transaction.put_many(&[item("c", 2), item("d", 1), item("new", 1)]).await.unwrap();
        transaction.put(&item("c", 1)).await.unwrap();
        transaction.rename("e", &item("e2", 1)).await.unwrap();

        writes.delete::<Item>("f");
        writes.put(&item("f", 1)).unwrap();
        writes.put(&item("g", 1)).unwrap();
        writes.delete::<Item>("h");
        transaction.apply(writes).await.unwrap();
        transaction.commit().await.unwrap();

        database.put(&item("h", 1)).await.unwrap();
        use_key(&database, 2);
        assert_eq!(database.authenticate_records(Trust::Authentic).await.unwrap().rewritten, 9);

        let kept = ["a", "b", "c", "d", "e2", "f", "g"].map(|id| later(id, 1, 7));
        let created = ["h", "new"].map(|id| json!(item(id, 1)));
        assert_eq!(stored(&database).await, [&kept[..], &created].concat());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_forged_member_is_reported_and_an_unreadable_record_is_not_replaced() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (database, mut sql) = (open(&url).await, connect(&url).await);
        use_key(&database, 1);
        let (sender, refusals) = std::sync::mpsc::channel();
        database.on_refusal(move |it| sender.send(it.id.clone()).unwrap());
        for id in ["a", "b"] {
            database.put(&Whole(later(id, 0, 7))).await.unwrap();
        }

        run_sql(&mut sql, "UPDATE items SET body = replace(body, ':7', ':8')").await;
        database.put(&item("a", 1)).await.unwrap();
        let mut transaction = database.begin().await.unwrap();
        transaction.rename("b", &item("c", 1)).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(stored(&database).await, [json!(item("a", 1)), json!(item("c", 1))]);
        assert_eq!(Vec::from_iter(refusals.try_iter()), ["a", "b"]);

        database.put(&Whole(json!({ "id": "a", "value": "of a later kind" }))).await.unwrap();
        assert!(matches!(database.put(&item("a", 1)).await, Err(Error::Record(_))));
    }
}

/// A merge planner that, like that of KMS, puts each merged record again after accepting it.
fn plan(draft: &mut Draft<'_>) -> casemate_database::Result<()> {
    for merged in draft.merge::<Item>(&Shape::PLAIN)? {
        draft.accept(&merged)?;
        merged.result.iter().try_for_each(|it| draft.put(it))?;
    }
    Ok(())
}

async fn write(database: &Database, merge: &Merge) {
    let rules = [Rules::new(&[(Item::TABLE, &["id"])], plan)];
    for unit in merge.units(&rules).await.unwrap() {
        let mut transaction = database.begin().await.unwrap();
        merge.write(&unit, &mut transaction).await.unwrap();
        transaction.commit().await.unwrap();
    }
}

#[tokio::test]
async fn a_merge_treats_them_like_known_members() {
    let directory = tempfile::tempdir().unwrap();
    let database = open(&format!("sqlite:{}/db?mode=rwc", directory.path().display())).await;

    let entry = |record: &Value| Entry::Record {
        table: Item::TABLE.into(),
        id: record["id"].as_str().unwrap().into(),
        scope: "all".into(),
        body: record.to_string(),
    };
    let base = [later("a", 0, 0), later("b", 0, 0), later("c", 0, 0)];
    let lost = [later("a", 1, 0), later("b", 0, 1), later("c", 0, 1), later("d", 1, 1)];
    for current in [later("a", 0, 2), later("b", 2, 0), later("c", 0, 2)] {
        database.put(&Whole(current)).await.unwrap();
    }

    let mut comparison = Comparison::new(Fork::default());
    base.iter().for_each(|it| comparison.index(entry(it)));
    lost.iter().for_each(|it| comparison.add_lost(entry(it)));
    base.iter().for_each(|it| comparison.add_base(entry(it)));

    let end = json!({ "incarnation": "", "number": 1, "time": 1, "bound": 1, "digest": "" });
    let end = serde_json::from_value(end).unwrap();
    write(
        &database,
        &Merge::new(&database, comparison, Base::Exact, (UnixMillis::EPOCH, &end)).await.unwrap(),
    )
    .await;

    let mut expected = [later("a", 1, 2), later("b", 2, 1), later("c", 0, 2), later("d", 1, 1)];
    assert_eq!(stored(&database).await, expected);

    let conflicts = database.all::<Conflict>().await.unwrap();
    let values = Vec::from_iter(conflicts.iter().flat_map(Conflict::values));
    assert_eq!(values, [[json!({ "later": 2 }), json!({ "later": 1 })]]);
    write(&database, &Merge::deciding(&database, &conflicts[0]).await.unwrap()).await;
    expected[2] = later("c", 0, 1);
    assert_eq!(stored(&database).await, expected);
}

/// A planner's write must first read the record that it replaces, to keep the unknown members.
/// Writing a new id in each run therefore asks for another read each time.
#[tokio::test]
async fn a_planner_that_writes_another_record_in_each_run_fails_instead_of_hanging() {
    let directory = tempfile::tempdir().unwrap();
    let database = open(&format!("sqlite:{}/db?mode=rwc", directory.path().display())).await;
    let (table, body) = (Item::TABLE.into(), later("a", 0, 0).to_string());
    let mut comparison = Comparison::new(Fork::default());
    comparison.add_lost(Entry::Record { table, id: "a".into(), scope: "all".into(), body });
    let end = json!({ "incarnation": "", "number": 1, "time": 1, "bound": 1, "digest": "" });
    let end = serde_json::from_value(end).unwrap();
    let merge =
        Merge::new(&database, comparison, Base::Exact, (UnixMillis::EPOCH, &end)).await.unwrap();

    let runs = std::sync::atomic::AtomicU32::new(0);
    let rules = [Rules::new(&[(Item::TABLE, &["id"])], move |draft| {
        let run = runs.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        draft.put(&item(run.to_string(), 0))
    })];
    let units = merge.units(&rules).await.unwrap();
    let planned = merge.write(&units[0], &mut database.begin().await.unwrap()).await;
    assert!(matches!(planned, Err(Error::EndlessPlan(_))));
}

#[test]
fn the_mistakes_in_a_declaration_are_found() {
    let rules = Rules::new(&[(Item::TABLE, &["owner"]), ("others", &["id"])], |draft| {
        draft.merge::<Item>(&Shape { derived: &["value", "timer"], ..Shape::PLAIN })?;
        draft.merge::<Conflict>(&Shape::PLAIN).map(drop)
    });
    let expected = [
        "the planner does not merge others",
        "items has no member timer",
        "items has no member owner",
        "the planner merges merge_conflicts, which is not declared",
    ];
    assert_eq!(rules.mistakes().unwrap(), expected);
}
