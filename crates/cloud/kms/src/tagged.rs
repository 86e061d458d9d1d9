//! The tags of keys, for the Resource Groups Tagging API.

use casemate_aws_wire::{AccountId, Region, Result, Tags};
use casemate_database::{Database, Record as _};

use crate::model::key::Key;
use crate::model::path;

/// The record id, ARN and tags of an account's next keys in a region, whose ids follow `after`.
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
