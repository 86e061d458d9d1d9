//! Ownership and authorization of clusters and backups.

use casemate_aws_wire::{AccountId, Output, Region, Result, Tags};
use casemate_database::{Database, Reads, Record, Transaction};
use casemate_iam::Call;
use casemate_iam::policy::{Access, tag_context};

use super::input::{check_id, not_found};
use super::output::Shape;
use super::sharing;
use crate::model::{Backup, Cluster, regional_scope};

pub(super) trait Resource: Record {
    const KIND: &'static str;

    fn tags(&mut self) -> &mut Tags;

    /// Fails if the resource's own policy denies the call.
    fn check_policy(&self, _call: &Call<'_>, _request_tags: &Tags) -> Result<()> {
        Ok(())
    }

    fn arn(region: &Region, account: &AccountId, id: &str) -> String {
        format!("arn:aws:cloudhsm:{region}:{account}:{}/{id}", Self::KIND)
    }
}

impl Resource for Cluster {
    const KIND: &'static str = "cluster";

    fn tags(&mut self) -> &mut Tags {
        &mut self.tags
    }
}

impl Resource for Backup {
    const KIND: &'static str = "backup";

    fn tags(&mut self) -> &mut Tags {
        &mut self.tags
    }

    fn check_policy(&self, call: &Call<'_>, request_tags: &Tags) -> Result<()> {
        sharing::refuse_if_denied(call, self, request_tags)
    }
}

pub(super) const NO_TAGS: &Tags = &Tags::new();

pub(super) fn scope(call: &Call<'_>) -> String {
    regional_scope(&call.caller.account, call.region)
}

/// The values of a condition key. A request that removes tags has their keys but no values.
pub(super) fn context(call: &Call<'_>, key: &str, resource: &Tags, request: &Tags) -> Vec<String> {
    if call.operation == "UntagResource" && key.starts_with("aws:requesttag/") {
        return Vec::new();
    }
    tag_context(key, resource, request)
}

pub(super) fn authorize(
    call: &Call<'_>,
    operation: &str,
    arn: &str,
    resource_tags: &Tags,
    request_tags: &Tags,
) -> Result<()> {
    let action = format!("cloudhsm:{operation}");
    let context = |key: &str| context(call, key, resource_tags, request_tags);
    call.authorize(&Access { context: &context, ..Access::new(&action, arn) })
}

/// Authorizes the call on the record that was `found` for `id`. A record of another account or
/// region is reported exactly like one that does not exist.
pub(super) fn owned<R: Resource>(
    call: &Call<'_>,
    id: &str,
    found: Option<R>,
    request_tags: &Tags,
) -> Result<R> {
    check_id(R::KIND, id)?;
    let mut found = found.filter(|record| record.scope() == scope(call));
    let tags = found.as_mut().map_or(NO_TAGS, |record| &*record.tags());
    let arn = R::arn(call.region, &call.caller.account, id);
    authorize(call, call.operation, &arn, tags, request_tags)?;
    let record = found.ok_or_else(|| not_found(id))?;
    record.check_policy(call, request_tags).map(|()| record)
}

/// Authorizes the call on a record, and then begins a transaction, so that an unauthorized call
/// never locks the caller's account. The record can change in between, so the caller must authorize
/// it again in the transaction.
pub(super) async fn begin_authorized<R: Resource>(
    database: &Database,
    call: &Call<'_>,
    id: &str,
    request_tags: &Tags,
) -> Result<Transaction> {
    owned::<R>(call, id, database.get(id).await?, request_tags)?;
    call.begin(database, &call.caller.account, Reads::default().record::<R>(id)).await
}

/// Authorizes the call on a record and changes it atomically. `change` returns the call's result.
pub(super) async fn modify<R: Resource>(
    database: &Database,
    call: &Call<'_>,
    id: &str,
    request_tags: &Tags,
    change: impl FnOnce(&mut R) -> Result<Shape>,
) -> Result<Output> {
    let mut transaction = begin_authorized::<R>(database, call, id, request_tags).await?;
    let mut record = owned(call, id, transaction.get(id).await?, request_tags)?;
    let result = change(&mut record)?;
    transaction.put(&record).await?;
    commit(call, transaction, result).await
}

/// Commits a change together with an event that shows `result`, and replies with `result`.
pub(super) async fn commit(
    call: &Call<'_>,
    transaction: Transaction,
    result: Shape,
) -> Result<Output> {
    call.record_result(&result);
    call.commit(transaction).await?;
    call.reply(&result)
}
