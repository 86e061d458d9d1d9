//! Fills the caches with keys, aliases, grants and key stores before any request needs them.
//!
//! Preloaded keys remain usable while the database is down. Each `load_*` function takes record ids
//! and the bytes left in the memory budget, and returns the charge for each entry that it loaded.

use std::sync::Arc;

use casemate_database::{Charge, Evict, Loaded, Preloader, Record as _, Result, Source};

use crate::model::external::{ExternalStore, OuterKey};
use crate::model::grant::Grant;
use crate::model::key::Key;
use crate::model::records::{Alias, Store};
use crate::state::Kms;

/// Kept small, because one key's record can take 100 KB.
const KEYS_PER_READ: usize = 50;

const STORES: Source<Kms> = Source {
    name: "key_stores",
    table: Store::TABLE,
    rules: &[(Store::TABLE, Evict::Id)],
    release: |kms, id| kms.hsms.stores.release(id),
};

const EXTERNAL_STORES: Source<Kms> = Source {
    name: "external_key_stores",
    table: ExternalStore::TABLE,
    rules: &[(ExternalStore::TABLE, Evict::Id)],
    release: |kms, id| kms.external.stores.release(id),
};

pub(crate) const KEYS: Source<Kms> = Source {
    name: "keys",
    table: Key::TABLE,
    rules: &[(Key::TABLE, Evict::Id)],
    release: |kms, id| kms.keys.release(id),
};

const OUTER_KEYS: Source<Kms> = Source {
    name: "external_keys",
    table: OuterKey::TABLE,
    rules: &[(OuterKey::TABLE, Evict::Id)],
    release: |kms, id| kms.external.outer_keys.release(id),
};

pub(crate) const ALIASES: Source<Kms> = Source {
    name: "aliases",
    table: Alias::TABLE,
    rules: &[(Alias::TABLE, Evict::Id)],
    release: |kms, id| kms.aliases.release(id),
};

/// Each cache entry holds all grants of one key.
const GRANTS: Source<Kms> = Source {
    name: "grants",
    table: Grant::TABLE,
    rules: &[(Grant::TABLE, Evict::Scope)],
    release: |kms, key| kms.grants.release(key),
};

impl Kms {
    /// Keeps all custom key stores, keys, grants and aliases in memory, as far as they fit.
    pub fn preload(self: &Arc<Self>, preloader: &Arc<Preloader>) {
        preloader.fill(STORES, self, load_stores);
        preloader.fill(EXTERNAL_STORES, self, |kms, ids, _| async move {
            kms.external.stores.preload::<ExternalStore>(&kms.database, &ids).await
        });
        preloader.fill(KEYS, self, load_keys);
        preloader.fill(OUTER_KEYS, self, |kms, ids, _| async move {
            kms.external.outer_keys.preload::<OuterKey>(&kms.database, &ids).await
        });
        preloader.fill(ALIASES, self, |kms, ids, _| async move {
            kms.aliases.preload::<Alias>(&kms.database, &ids).await
        });
        preloader.fill(GRANTS, self, load_grants);
    }
}

async fn load_stores(kms: Arc<Kms>, ids: Vec<String>, _room: usize) -> Result<Loaded> {
    let loaded = kms.hsms.stores.preload::<Store>(&kms.database, &ids).await?;
    for id in &ids {
        if let Some(store) = kms.hsms.stores.get(id) {
            kms.hsms.remember_cluster(&store).await?;
        }
    }
    Ok(loaded)
}

async fn load_keys(kms: Arc<Kms>, ids: Vec<String>, room: usize) -> Result<Loaded> {
    let mut loaded = Loaded::new();
    let mut bytes = 0;
    for ids in ids.chunks(KEYS_PER_READ) {
        let reservation = kms.keys.reserve(ids);
        // Unsaved uses are read before the query. A use is removed from memory only after it is
        // stored, so this order cannot miss one.
        let uses = Vec::from_iter(ids.iter().map(|id| Some(kms.unsaved_uses().get(id)?.time)));
        let mut stored = match kms.key_reader.query(&reservation.keys()).await {
            // Return what was loaded so far, so that its memory is charged. The preloader asks for
            // the remaining ids again.
            Err(_) if !loaded.is_empty() => break,
            stored => stored?,
        };

        for (id, unsaved_use) in ids.iter().zip(uses) {
            if let Some(key) = stored.remove(id).and_then(|it| kms.assemble(it, unsaved_use)) {
                reservation.store(id, key);
            }
            let charge = kms.keys.keep_charged(id);
            bytes += charge.as_ref().map_or(0, Charge::total);
            loaded.push(charge);
            if bytes > room {
                return Ok(loaded);
            }
        }
    }
    Ok(loaded)
}

async fn load_grants(kms: Arc<Kms>, keys: Vec<String>, room: usize) -> Result<Loaded> {
    let mut loaded = Loaded::new();
    let mut bytes = 0;
    for key in &keys {
        let charge = match kms.grants.preload(key).await {
            Err(_) if !loaded.is_empty() => break,
            charge => charge?,
        };
        bytes += charge.as_ref().map_or(0, Charge::total);
        loaded.push(charge);
        if bytes > room {
            break;
        }
    }
    Ok(loaded)
}
