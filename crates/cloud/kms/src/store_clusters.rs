//! The clusters behind custom key stores, whose HSMs must admit the front ends.

use casemate_aws_wire::{AccountId, Region};
use casemate_database::{Database, Record as _, Result};

use crate::model::path;
use crate::model::records::Store;

/// The tables that [`store_clusters`] reads.
pub const STORE_TABLES: &[&str] = &[Store::TABLE];

/// Their ids, for an account in a region.
pub async fn store_clusters(
    database: &Database,
    account: &AccountId,
    region: &Region,
) -> Result<Vec<String>> {
    let stores = database.list::<Store>(&path(account, region)).await?;
    Ok(stores.into_iter().map(|store| store.cluster_id).collect())
}
