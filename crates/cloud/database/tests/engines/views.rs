//! Tests that a view is updated record by record, and stays equal to the stored scope.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::AccountId;
use casemate_database::{Database, View, Views};
use tokio::time::timeout;

use crate::servers::Servers;
use crate::{Item, item, open};

#[derive(Clone, Default)]
struct Values {
    by_id: BTreeMap<String, i64>,
    inserted: usize,
}

impl View for Values {
    type Record = Item;

    fn insert(&mut self, item: Item) {
        assert_eq!(self.by_id.insert(item.id, item.value), None);
        self.inserted += 1;
    }

    fn remove(&mut self, id: &str) {
        self.by_id.remove(id);
    }
}

async fn fill(database: &Database) {
    let mut transaction = database.begin().await.unwrap();
    for id in 0..450 {
        transaction.put(&item(id, 0)).await.unwrap();
    }
    transaction.commit().await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_write_updates_a_view_without_reloading_it() {
    let servers = Servers::get();
    for url in servers.both().await {
        let first = open(&url).await;
        fill(&first).await;
        let second = open(&url).await;
        let views = Views::<Values>::new(&second, 8);
        assert_eq!(views.get("all").await.unwrap().by_id.len(), 450);

        second.put_for(&AccountId::new("a"), &item("own", 1)).await.unwrap();
        assert_eq!(views.get("all").await.unwrap().by_id["own"], 1);

        first.put_for(&AccountId::new("a"), &item("other", 1)).await.unwrap();
        first.delete::<Item>("7").await.unwrap();
        let view = views.latest("all").await.unwrap();
        assert!(view.by_id.contains_key("other") && !view.by_id.contains_key("7"));

        first.put_for(&AccountId::new("a"), &item("late", 1)).await.unwrap();
        let appears = async {
            while !views.get("all").await.unwrap().by_id.contains_key("late") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), appears).await.unwrap();
        assert!((453..500).contains(&views.get("all").await.unwrap().inserted));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, which `make test` installs"]
async fn a_view_shows_whole_transactions_even_if_its_updates_are_cancelled() {
    let servers = Servers::get();
    for url in servers.both().await {
        let (first, second) = (open(&url).await, open(&url).await);
        fill(&first).await;
        let views = Views::<Values>::new(&second, 8);

        for round in 1..=20 {
            let write = async {
                let mut transaction = first.begin_for(&AccountId::new("a")).await.unwrap();
                transaction.put(&item("0", round)).await.unwrap();
                transaction.put(&item("99", -round)).await.unwrap();
                transaction.commit().await.unwrap();
            };
            let limit = Duration::from_millis(round.unsigned_abs() * 2);
            if let ((), Ok(view)) = tokio::join!(write, timeout(limit, views.latest("all"))) {
                assert_eq!(view.unwrap().by_id.values().sum::<i64>(), 0);
            }
        }

        let view = views.latest("all").await.unwrap();
        assert_eq!((view.by_id.len(), view.by_id["0"], view.by_id["99"]), (450, 20, -20));
    }
}
