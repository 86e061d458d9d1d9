//! Orders: the stops and zeroizations that are still to be done, because the host did not answer.
//! An order is stored as an allocation of the host's address, which also keeps the host from
//! getting a new daemon.

use std::net::Ipv4Addr;

use casemate_database::{Database, Result};

use crate::network::{PROVIDER_POOL, allocations, release_address, reserve_address};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Stop,
    Zeroize,
}

impl Task {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Stop => "stop/",
            Self::Zeroize => "zeroize/",
        }
    }
}

pub(super) struct Order {
    pub(super) task: Task,
    pub(super) daemon: String,
    pub(super) address: Ipv4Addr,
}

impl Order {
    pub(super) async fn all(database: &Database) -> Result<Vec<Self>> {
        let read = |(owner, address): (String, Ipv4Addr)| {
            [Task::Stop, Task::Zeroize].into_iter().find_map(|task| {
                Some(Self { task, daemon: owner.strip_prefix(task.prefix())?.to_owned(), address })
            })
        };
        Ok(allocations(database, PROVIDER_POOL).await?.into_iter().filter_map(read).collect())
    }

    fn owner(&self) -> String {
        format!("{}{}", self.task.prefix(), self.daemon)
    }

    pub(super) async fn store(&self, database: &Database) -> Result<()> {
        let mut transaction = database.begin().await?;
        reserve_address(&mut transaction, PROVIDER_POOL, &self.owner(), self.address).await?;
        transaction.commit().await
    }

    pub(super) async fn delete(&self, database: &Database) -> Result<()> {
        let mut transaction = database.begin().await?;
        release_address(&mut transaction, PROVIDER_POOL, &self.owner()).await?;
        transaction.commit().await
    }
}
