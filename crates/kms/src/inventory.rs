//! Compares the clusters' keys with the database, for use after a restore. It changes no key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use casemate_aws_wire::Result;
use casemate_database::{Database, Secrets};
use casemate_sdk::{AttributeType, Attributes, Client, Search};

use crate::hsm::{Clusters, Pool};
use crate::model::key::Key;
use crate::model::records::{ConnectionState, Disposal, KeyCount, Location, SCHEMA, Store};

const KEYS_PER_READ: usize = 1_000;

/// One key material.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct InventoryEntry {
    /// The ARN of its KMS key.
    pub arn: String,
    /// Its `CKA_ID`.
    pub id: String,
}

/// The differences between the database and a service cluster or custom key store.
#[derive(Default)]
pub struct Inventory {
    /// The cluster's name or the store's id.
    pub location: String,
    /// A store's cluster.
    pub cluster_id: Option<String>,
    /// In the cluster only.
    pub unknown: Vec<InventoryEntry>,
    /// In the database only.
    pub missing: Vec<InventoryEntry>,
    /// What the database expects in a cluster that was not examined.
    pub unchecked: Vec<InventoryEntry>,
    /// Why the cluster could not be examined. Unset for a store that its owner has disconnected.
    pub failure: Option<String>,
}

impl Inventory {
    /// Examines the locations whose names `is_wanted` accepts. It reads the database before and
    /// after the clusters, so that a key that is being created or deleted is not reported.
    pub async fn take(
        database: &Database,
        secrets: Secrets,
        clusters: Arc<dyn Clusters>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Self>> {
        database.migrate(&SCHEMA).await?;
        let pool = Pool::new(clusters, database.clone(), secrets);
        let before = Recorded::read(database).await?;
        let services = pool.control_plane(|it| it.service_clusters()).await?;
        let stores = database.all::<Store>().await?;
        let mut locations: BTreeSet<_> = before.in_use.keys().cloned().collect();
        locations.extend(services.into_iter().map(Location::Service));
        locations.extend(stores.iter().map(|store| Location::Store(store.id.clone())));
        let mut held = Vec::new();
        for location in locations {
            let (Location::Service(name) | Location::Store(name)) = location.clone();
            let store = stores.iter().find(|store| store.id == name);
            let keys = match store.map(|store| (store.state, &store.error_code)) {
                _ if !is_wanted(&name) => continue,
                Some((ConnectionState::Disconnected | ConnectionState::Connecting, _)) => Err(None),
                Some((ConnectionState::Failed, code)) => {
                    Err(Some(code.clone().unwrap_or_default()))
                }
                _ => pool.call(&location, list).await.map_err(|error| Some(error.message)),
            };
            held.push((location, name, store.map(|it| it.cluster_id.clone()), keys));
        }
        let after = Recorded::read(database).await?;
        let known: BTreeSet<_> = before.ids().chain(after.ids()).collect();
        let compare = |(location, name, cluster_id, keys)| {
            let both = before.in_use.get(&location).zip(after.in_use.get(&location));
            let needed = both.into_iter().flat_map(|(before, after)| before.intersection(after));
            Self {
                location: name,
                cluster_id,
                ..Self::compare(keys, needed.cloned().collect(), &known)
            }
        };
        Ok(held.into_iter().map(compare).collect())
    }

    fn compare(
        held: std::result::Result<BTreeSet<InventoryEntry>, Option<String>>,
        mut needed: Vec<InventoryEntry>,
        known: &BTreeSet<&String>,
    ) -> Self {
        let held = match held {
            Ok(held) => held,
            Err(failure) => return Self { unchecked: needed, failure, ..Self::default() },
        };
        let present: BTreeSet<_> = held.iter().map(|entry| &entry.id).collect();
        needed.retain(|entry| !present.contains(&entry.id));
        // `kmsuser` also sees a customer's public keys, and keys that were shared with it.
        let is_unknown =
            |it: &&InventoryEntry| it.id.starts_with("kms-") && !known.contains(&it.id);
        Self {
            unknown: held.iter().filter(is_unknown).cloned().collect(),
            missing: needed,
            ..Self::default()
        }
    }
}

struct Recorded {
    disposals: Vec<Disposal>,
    in_use: BTreeMap<Location, BTreeSet<InventoryEntry>>,
}

impl Recorded {
    /// New material moves from the disposals to a key, so they are read in that order.
    async fn read(database: &Database) -> Result<Self> {
        let mut recorded = Self { disposals: database.all().await?, in_use: BTreeMap::new() };
        for KeyCount { owner, .. } in database.all().await? {
            let mut after = String::new();
            loop {
                let keys = database.page::<Key>(&owner, &after, KEYS_PER_READ).await?;
                let Some(last) = keys.last() else { break };
                after = casemate_database::Record::id(last);
                keys.into_iter().for_each(|key| recorded.add(key));
            }
        }
        Ok(recorded)
    }

    fn add(&mut self, mut key: Key) {
        let arn = key.arn();
        for object in key.all_materials().filter_map(|material| material.object.take()) {
            let entry = InventoryEntry { arn: arn.clone(), id: object.id };
            self.in_use.entry(object.location).or_default().insert(entry);
        }
    }

    fn ids(&self) -> impl Iterator<Item = &String> {
        let in_use = self.in_use.values().flatten();
        self.disposals.iter().map(|it| &it.id).chain(in_use.map(|it| &it.id))
    }
}

fn list(client: &Client) -> casemate_sdk::Result<BTreeSet<InventoryEntry>> {
    let wanted = [AttributeType::Label, AttributeType::Id];
    let mut search = Search::new(Attributes::new()).with_attributes(&wanted);
    let mut entries = BTreeSet::new();
    while !search.is_done() {
        for found in search.next_page(client, usize::MAX)? {
            let [arn, id] = wanted.map(|attribute| {
                String::from_utf8_lossy(found.attributes.bytes(attribute).unwrap_or_default())
                    .into_owned()
            });
            entries.insert(InventoryEntry { arn, id });
        }
    }
    Ok(entries)
}
