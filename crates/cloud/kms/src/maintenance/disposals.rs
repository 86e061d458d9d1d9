//! Destroys key material that no key refers to any more.
//!
//! A `Disposal` record names one HSM object and the time from which to destroy it. The record is
//! first marked as started, then the object is destroyed, and then the record is deleted. After a
//! crash between these steps, the record becomes due again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Result, UnixMillis};
use casemate_database::Database;
use casemate_events::tasks;
use casemate_iam::Activity;
use casemate_sdk::{AttributeType, Attributes, Client, Search};
use futures_util::future::join_all;
use serde_json::json;
use tokio::task::{AbortHandle, JoinSet};

use super::{INTERVAL, LEASE, LEASE_NAME, RETRY, report};
use crate::model::records::{Disposal, Location};
use crate::object_counts;
use crate::state::Kms;

/// How many disposals share the two transactions that start and finish them. Batching makes a
/// destruction cheaper for the database than a creation.
const BATCH: usize = 200;
/// The most disposals of one cluster that a round considers, and that the [`ShippingGate`] tracks.
const WINDOW: usize = 20_000;

/// Delays a destruction until the backup store has the transaction that scheduled it. Otherwise a
/// restore could bring back a key's record after the key's material was destroyed.
#[derive(Default)]
struct ShippingGate {
    /// For each disposal's id, a position in the database's journal that includes the disposal's
    /// commit. The first position seen is kept, because the journal's head keeps moving.
    committed: BTreeMap<String, u64>,
}

impl ShippingGate {
    /// Removes from `due` the disposals that have not reached the backup store yet.
    async fn retain_shipped(
        &mut self,
        database: &Database,
        due: &mut Vec<&Disposal>,
    ) -> Result<()> {
        let head = database.journal_head().await?;
        let number = |id: &String| self.committed.get(id).map_or(head, |seen| head.min(*seen));
        self.committed = due.iter().map(|it| (it.id.clone(), number(&it.id))).collect();

        let mut shipped = None;
        let ascending = BTreeSet::from_iter(self.committed.values().copied());
        for number in ascending {
            if !database.has_shipped(number).await? {
                break;
            }
            shipped = Some(number);
        }

        due.retain(|it| self.committed.get(&it.id).copied() <= shipped);
        Ok(())
    }
}

/// The running destructions. Each cluster has a separate task, so that an unresponsive cluster
/// delays no other.
#[derive(Default)]
struct Workers {
    gate: ShippingGate,
    tasks: JoinSet<()>,
    busy: BTreeMap<Location, AbortHandle>,
}

impl Kms {
    pub(super) async fn keep_disposing(self: Arc<Self>, holder: String) {
        let mut workers = Workers::default();
        loop {
            tokio::time::sleep(INTERVAL).await;

            while workers.tasks.try_join_next().is_some() {}
            workers.busy.retain(|_, task| !task.is_finished());
            let assigned = self.assign_disposals(&holder, &mut workers).await;
            tasks::note("schedule the destruction of key material", &assigned);
        }
    }

    /// Runs one round: starts a task for each cluster that has due disposals and is not busy.
    async fn assign_disposals(self: &Arc<Self>, holder: &str, workers: &mut Workers) -> Result<()> {
        let queue = self.disposals.get("").await?;
        let now = UnixMillis::now();
        let expired = Vec::from_iter(queue.expired(now).map(|it| it.id.clone()));
        for ids in expired.chunks(BATCH) {
            self.forget_creations(ids).await?;
        }

        let is_idle = queue.due(now).next().is_none();
        if is_idle || !self.database.acquire_lease(LEASE_NAME, holder, LEASE).await? {
            return Ok(());
        }

        let Some(deletion_time) = self.deletion_time().await else { return Ok(()) };
        let mut counts = BTreeMap::<&Location, usize>::new();
        let mut due = Vec::from_iter(queue.due(now.min(deletion_time)).filter(|it| {
            *counts.entry(&it.location).and_modify(|count| *count += 1).or_default() < WINDOW
        }));

        if self.hsms.requires_shipping() {
            workers.gate.retain_shipped(&self.database, &mut due).await?;
        }

        let mut work = BTreeMap::<_, Vec<_>>::new();
        for disposal in due.into_iter().filter(|it| !workers.busy.contains_key(&it.location)) {
            work.entry(&disposal.location).or_default().push(disposal.id.clone());
        }

        for (location, ids) in work {
            let task = workers.tasks.spawn(Arc::clone(self).dispose(location.clone(), ids));
            workers.busy.insert(location.clone(), task);
        }
        Ok(())
    }

    /// Deletes the records of creations that timed out with an unknown outcome. Any material stays
    /// in the cluster, where the key check reports it.
    async fn forget_creations(&self, ids: &[String]) -> Result<()> {
        let mut tx = self.database.begin().await?;
        let stored = tx.get_many::<Disposal>(ids).await?.into_iter();
        let ids = Vec::from_iter(stored.filter(|it| it.expires.is_some()).map(|it| it.id));
        tx.delete_many::<Disposal>(&ids).await?;
        Ok(tx.commit().await?)
    }

    async fn dispose(self: Arc<Self>, location: Location, ids: Vec<String>) {
        let result = self.destroy_all(&ids).await;
        match location {
            Location::Service(name) => {
                tasks::note(&format!("destroy key material in {name}"), &result);
            }
            // A failure can be normal here, because the customer may have disconnected the store.
            Location::Store(_) => report(result),
        }
    }

    /// Destroys the objects in batches. Stops after a batch that had a failure, and as soon as
    /// deletions are suspended.
    async fn destroy_all(&self, ids: &[String]) -> Result<()> {
        for ids in ids.chunks(BATCH) {
            let Some(now) = self.deletion_time().await else { break };
            let started = self.start_disposals(ids, now).await?;
            let destructions = Vec::from_iter(started.into_iter().map(|it| self.destroy(it)));
            let results = join_all(destructions).await;
            let (destroyed, owners): (Vec<_>, Vec<_>) = results.iter().flatten().cloned().unzip();

            let mut tx = self.database.begin().await?;
            tx.delete_many::<Disposal>(&destroyed).await?;
            object_counts::release(&mut tx, &owners.concat()).await?;
            tx.commit().await?;

            results.into_iter().try_for_each(|it| it.map(drop))?;
        }
        Ok(())
    }

    /// Marks the due disposals as started, so that no key can take their objects any more, and sets
    /// the time of the next attempt. Returns the disposals that were marked.
    ///
    /// The records are read again, because the queue in memory can be outdated.
    async fn start_disposals(&self, ids: &[String], now: UnixMillis) -> Result<Vec<Disposal>> {
        let mut tx = self.database.begin().await?;
        let mut disposals = tx.get_many::<Disposal>(ids).await?;
        disposals.retain(|it| it.due <= now);
        disposals.iter_mut().for_each(|it| (it.started, it.due) = (true, now + RETRY));
        tx.put_many(&disposals).await?;
        tx.commit().await?;
        Ok(disposals)
    }

    /// Destroys the objects that have the disposal's `CKA_ID`. Returns the id of the finished
    /// disposal, and the account of each destroyed object that counted against a quota.
    async fn destroy(
        &self,
        Disposal { id, location, .. }: Disposal,
    ) -> Result<(String, Vec<AccountId>)> {
        if let Location::Store(store) = &location
            && self.hsms.store(store).await?.is_none()
        {
            tracing::warn!(store, id, "key material remains in the cluster of a deleted key store");
            return Ok((id, Vec::new()));
        }

        let filter = Attributes::new().id(id.as_bytes());
        let (Location::Service(place) | Location::Store(place)) = &location;
        let details = json!({ "backingKeyId": id, "location": place });

        let destroy = |client: &Client| {
            let mut search = Search::new(filter).with_attributes(&[AttributeType::Label]);
            let mut objects = Vec::new();
            while !search.is_done() {
                objects.extend(search.next_page(client, usize::MAX)?);
            }
            if !objects.is_empty() {
                // The event is recorded first, so that a crash cannot leave material destroyed
                // without an event.
                Activity::service("kms", "DestroyKeyMaterial").details(details).record();
            }
            objects.iter().try_for_each(|it| client.destroy(&it.object)).map(|()| objects)
        };

        let mut destroyed = self.hsms.call(&location, destroy).await?;
        // Only objects in service clusters count. An object's label is the ARN of its KMS key.
        destroyed.retain(|_| matches!(location, Location::Service(_)));
        let labels = destroyed.iter().filter_map(|it| it.attributes.bytes(AttributeType::Label));
        let owners = labels.filter_map(|it| object_counts::account_of(str::from_utf8(it).ok()?));
        Ok((id, owners.collect()))
    }
}
