//! Concurrent key creations of an account share transactions, because it has one writer at a time.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{AccountId, Code, Error, Result};
use casemate_database::{Database, Record as _, Transaction};
use casemate_events::PendingEvent;
use casemate_iam::Caller;
use tokio::sync::oneshot;

use crate::errors::invalid_store_state;
use crate::model::external::{ExternalStore, OuterKey};
use crate::model::key::Key;
use crate::model::records::{Disposal, Store};
use crate::object_counts::{Counts, ObjectQuota};
use crate::storage;

pub(crate) enum Write {
    /// Precedes the creation of an object, with the account that pays for it in a service cluster.
    Disposal(Disposal, Option<(AccountId, ObjectQuota)>),
    NewKey {
        key: Box<Key>,
        outer: Option<OuterKey>,
        quota: usize,
        caller: Box<Caller>,
        is_id_given: bool,
    },
}

impl Write {
    fn lock_name(&self) -> &str {
        match self {
            // It depends only on the counts of objects, so all accounts can share its transaction.
            Self::Disposal(..) => Disposal::TABLE,
            Self::NewKey { key, .. } => &key.account,
        }
    }

    const fn claim(&self) -> Option<&(AccountId, ObjectQuota)> {
        match self {
            Self::Disposal(_, claim) => claim.as_ref(),
            Self::NewKey { .. } => None,
        }
    }

    /// `confirmed` has the callers that the transaction has already checked.
    async fn apply<'a>(
        &'a self,
        tx: &mut Transaction,
        confirmed: &mut Vec<&'a Caller>,
    ) -> Result<()> {
        match self {
            Self::Disposal(disposal, _) => Ok(tx.put(disposal).await?),
            Self::NewKey { key, outer, quota, caller, is_id_given } => {
                if !confirmed.iter().any(|it| it.has_same_basis(caller)) {
                    caller.confirm(tx).await?;
                    confirmed.push(caller);
                }
                if *is_id_given {
                    tx.lock(&key.id()).await?;
                    if tx.get::<Key>(&key.id()).await?.is_some() {
                        let message = format!("A key with the id {} already exists.", key.id);
                        return Err(Error::new(Code::AlreadyExistsException, message));
                    }
                }
                let deleted = || invalid_store_state("The custom key store was deleted.");
                if let Some(outer) = outer {
                    tx.get::<ExternalStore>(&outer.store).await?.ok_or_else(deleted)?;
                    storage::claim(tx, outer).await?;
                } else if let Some(store) = &key.store {
                    tx.get::<Store>(store).await?.ok_or_else(deleted)?;
                }
                for material in &key.materials {
                    storage::adopt(tx, material).await?;
                }
                storage::insert(tx, &mut Key::clone(key), *quota).await
            }
        }
    }
}

type Queued = (Write, Vec<PendingEvent>, oneshot::Sender<Result<()>>);

#[derive(Clone)]
pub(crate) struct GroupCommit {
    database: Database,
    /// By the name of their lock.
    queues: Arc<Mutex<HashMap<String, Vec<Queued>>>>,
}

impl GroupCommit {
    pub(crate) fn new(database: Database) -> Self {
        Self { database, queues: Arc::default() }
    }

    fn queues(&self) -> MutexGuard<'_, HashMap<String, Vec<Queued>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns once `write` and its `events` are durable.
    pub(crate) async fn write(&self, write: Write, events: Vec<PendingEvent>) -> Result<()> {
        let (sender, outcome) = oneshot::channel();
        let account = write.lock_name().to_owned();
        {
            let mut queues = self.queues();
            let queue = queues.entry(account.clone()).or_default();
            if queue.is_empty() {
                tokio::spawn(self.clone().flush(account));
            }
            queue.push((write, events, sender));
        }
        outcome.await.map_err(Error::internal)?
    }

    async fn begin(&self, lock_name: &str) -> casemate_database::Result<Transaction> {
        // Automatic rotations record their disposals here too, and must not wait behind calls.
        match lock_name {
            Disposal::TABLE => self.database.begin_named(lock_name).await,
            account => self.database.begin_call(&AccountId::new(account)).await,
        }
    }

    /// Commits everything that is queued by the time it has the write lock.
    async fn flush(self, account: String) {
        let begun = self.begin(&account).await;
        let mut group = self.queues().remove(&account).unwrap_or_default();
        let counted = async { count_objects(begun?, &mut group).await }.await;
        let outcome = match counted {
            Ok(tx) => match apply_all(tx, &group).await {
                Ok(tx) => {
                    let events = group.iter().flat_map(|(_, events, _)| events);
                    PendingEvent::commit(tx, &Vec::from_iter(events.cloned())).await
                }
                Err(_) => return self.commit_singly(&account, group).await,
            },
            Err(error) => Err(error),
        };
        let outcome = outcome.map_err(Error::from);
        for (.., sender) in group {
            drop(sender.send(outcome.clone()));
        }
    }

    /// One refused write must not fail the rest of its group.
    async fn commit_singly(&self, account: &str, group: Vec<Queued>) {
        for (write, events, sender) in group {
            let commit = async {
                let mut tx = self.begin(account).await?;
                write.apply(&mut tx, &mut Vec::new()).await?;
                Ok(PendingEvent::commit(tx, &events).await?)
            };
            drop(sender.send(commit.await));
        }
    }
}

/// Charges for the group's new objects, and answers the writes that exceed their quotas.
async fn count_objects(
    mut tx: Transaction,
    group: &mut Vec<Queued>,
) -> casemate_database::Result<Transaction> {
    let claims = group.iter().filter_map(|(write, ..)| write.claim());
    let accounts = BTreeSet::from_iter(claims.map(|(account, _)| account.clone()));
    let mut counts = Counts::read(&mut tx, accounts).await?;
    for (write, events, sender) in std::mem::take(group) {
        match write.claim().map_or(Ok(()), |(account, quota)| counts.add(account, *quota)) {
            Ok(()) => group.push((write, events, sender)),
            refusal => drop(sender.send(refusal)),
        }
    }
    counts.write(&mut tx).await.map(|()| tx)
}

async fn apply_all(mut tx: Transaction, group: &[Queued]) -> Result<Transaction> {
    let mut confirmed = Vec::new();
    for (write, ..) in group {
        write.apply(&mut tx, &mut confirmed).await?;
    }
    Ok(tx)
}
