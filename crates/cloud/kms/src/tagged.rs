//! The tags of keys, for the Resource Groups Tagging API.

use casemate_aws_wire::{AccountId, Region, Result, Tags};
use casemate_database::{Database, Record as _};

use crate::model::key::Key;
use crate::model::path;

/// Returns the record id, ARN and tags of up to `limit` keys of an account in a region. The page
/// starts after the record id `after`.
pub async fn key_tags(
    database: &Database,
    account: &AccountId,
    region: &Region,
    after: &str,
    limit: usize,
) -> Result<Vec<(String, String, Tags)>> {
    let keys = database.page::<Key>(&path(account, region), after, limit).await?;
    Ok(keys.into_iter().map(|key| (key.id(), key.arn(), key.tags)).collect())
}
