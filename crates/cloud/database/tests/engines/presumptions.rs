//! Tests of writes in one round trip. `tests/cloud/test_presumed_writes.py` covers concurrent
//! calls, failovers and lost answers.

use casemate_aws_wire::{AccountId, ids};
use casemate_database::{Attempted, Database, Range, Reads, Result, count_round_trips};

use crate::servers::Servers;
use crate::{Item, item, open};

const QUOTA: usize = 4;

/// What a write decides on: a premise from before its transaction, two rows and a quota.
#[derive(Debug, PartialEq)]
struct Seen {
    premise: Option<Item>,
    present: Option<Item>,
    absent: Option<Item>,
    has_room: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Write,
    WriteNothing,
    Refuse,
}

async fn decide(database: &Database, ending: Ending) -> Result<Seen> {
    let premise = database.read_or_presume(&Reads::default().record::<Item>("premise")).await?;
    let premise = premise.get_many(&["premise".into()])?.pop();

    let all = Range::scope::<Item>("all");
    let reads = Reads::default().record::<Item>("absent").likely_absent().quota(all.clone());
    let reads = reads.records::<Item>(["present".into(), "written".into()]);
    let mut transaction = database.join_call(&AccountId::new("locked"), reads).await?;

    let present = transaction.get("present").await?;
    let absent = transaction.get("absent").await?;
    let has_room = transaction.has_fewer(all, QUOTA).await?;
    if ending == Ending::Write {
        let written = transaction.get::<Item>("written").await?.map_or(0, |it| it.value);
        transaction.put(&item("written", written + 1)).await?;
    }
    if ending != Ending::Refuse {
        transaction.commit().await?;
    }
    Ok(Seen { premise, present, absent, has_room })
}

/// Runs an attempt for a new account, so that no earlier pause applies. On a busy machine, a late
/// poll rules out an attempt, so this waits for the next poll.
async fn attempt(database: &Database, ending: Ending) -> (Attempted<Result<Seen>>, u32) {
    while database.staleness().as_millis() > 300 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let account = AccountId::new(&ids::uuid());
    count_round_trips(database.attempt(&account, decide(database, ending))).await
}

/// Returns two front ends. The first remembers the current rows.
async fn front_ends(url: &str) -> [Database; 2] {
    let [own, other] = [open(url).await, open(url).await];
    let mut transaction = other.begin().await.unwrap();
    transaction.delete_scope::<Item>("all").await.unwrap();
    transaction
        .put_many(&["premise", "present", "written"].map(|id| item(id, 0)))
        .await
        .unwrap();
    transaction.commit().await.unwrap();

    let (first, _) = attempt(&own, Ending::WriteNothing).await;
    assert!(matches!(first, Attempted::Final(Ok(_))));
    [own, other]
}

async fn writes(database: &Database) -> i64 {
    database.get::<Item>("written").await.unwrap().unwrap().value
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_repeated_write_takes_one_round_trip() {
    for url in Servers::get().both().await {
        let [own, other] = front_ends(&url).await;
        for count in 1..=3 {
            let (result, trips) = attempt(&own, Ending::Write).await;
            assert!(matches!(result, Attempted::Final(Ok(_))));
            assert_eq!((trips, writes(&other).await), (1, count));
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn no_result_is_final_if_another_front_end_has_changed_what_it_rests_on() {
    let changes = ["premise", "present", "absent", "fills the quota"].map(|id| (id, true));
    let changes = changes.into_iter().chain([("premise", false), ("present", false)]);

    for url in Servers::get().both().await {
        for (id, exists) in changes.clone() {
            for ending in [Ending::Write, Ending::WriteNothing, Ending::Refuse] {
                let [own, other] = front_ends(&url).await;
                // Only the case of the quota may reach it.
                let mut transaction = other.begin().await.unwrap();
                if id == "absent" {
                    transaction.delete::<Item>("written").await.unwrap();
                    transaction.commit().await.unwrap();
                    decide(&own, Ending::WriteNothing).await.unwrap();
                    transaction = other.begin().await.unwrap();
                }
                match exists {
                    true => transaction.put(&item(id, 1)).await.unwrap(),
                    false => transaction.delete::<Item>(id).await.unwrap(),
                }
                transaction.commit().await.unwrap();

                let before = other.all::<Item>().await.unwrap();
                let (result, _) = attempt(&own, ending).await;
                assert!(matches!(result, Attempted::Unconfirmed(_)), "{id} {exists}");
                assert_eq!(other.all::<Item>().await.unwrap(), before);

                let expected = decide(&other, Ending::WriteNothing).await.unwrap();
                assert_eq!(decide(&own, ending).await.unwrap(), expected);
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn an_unconfirmed_attempt_commits_no_further_transaction() {
    for url in Servers::get().both().await {
        let [own, other] = front_ends(&url).await;
        other.put(&item("present", 1)).await.unwrap();

        let work = async {
            let first = decide(&own, Ending::Write).await;
            first.is_ok() || own.put(&item("written", 9)).await.is_ok()
        };
        let (Attempted::Final(has_committed) | Attempted::Unconfirmed(has_committed)) =
            own.attempt(&AccountId::new("caller"), work).await;
        assert_eq!(writes(&other).await, i64::from(has_committed));
    }
}
