//! Tells the control plane which clusters back custom key stores, because the HSMs of those
//! clusters must accept connections from the front ends.

use casemate_aws_wire::{AccountId, Region};
use casemate_database::{Database, Record as _, Result};

use crate::model::path;
use crate::model::records::Store;

/// The tables that [`store_clusters`] reads.
pub const STORE_TABLES: &[&str] = &[Store::TABLE];

/// Returns the ids of the clusters behind an account's custom key stores in one region.
pub async fn store_clusters(
    database: &Database,
    account: &AccountId,
    region: &Region,
) -> Result<Vec<String>> {
    let stores = database.list::<Store>(&path(account, region)).await?;
    Ok(stores.into_iter().map(|store| store.cluster_id).collect())
}
