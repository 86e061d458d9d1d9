//! Sharing backups with other accounts through resource policies.

use casemate_aws_wire::{Arn, Error, Output, Result, Tags, validate};
use casemate_database::Transaction;
use casemate_iam::policy::{
    Access, Denial, Policy, PolicyKind, Principal, ResourcePolicy, tag_context,
};
use casemate_iam::{Call, principals};
use serde_json::json;

use super::CloudHsm;
use super::access::{NO_TAGS, Resource as _, modify, owned};
use super::input::{self, invalid, not_found, require_state};
use super::output::Shape;
use crate::model::{Backup, BackupState};

const DESCRIBE: &str = "cloudhsm:DescribeBackups";
const RESTORE: &str = "cloudhsm:CreateCluster";

#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request {
    resource_arn: String,
    policy: Option<String>,
}

impl Request {
    fn own_backup_id(&self, call: &Call<'_>) -> Result<&str> {
        let id = backup_id(&self.resource_arn)?;
        let own = self.resource_arn == Backup::arn(call.region, &call.caller.account, id);
        own.then_some(id).ok_or_else(|| not_found(&self.resource_arn))
    }
}

fn backup_id(arn: &str) -> Result<&str> {
    let id = Arn::parse(arn).and_then(|arn| arn.resource.strip_prefix("backup/"));
    id.ok_or_else(|| invalid(format!("{arn} is not the ARN of a backup.")))
}

/// The decision on a backup that has a resource policy, or `None` if it has none.
fn decide(
    call: &Call<'_>,
    backup: &Backup,
    action: &str,
) -> Option<std::result::Result<(), Denial>> {
    let policy = Policy::parse(backup.policy.as_ref()?, PolicyKind::Resource).ok()?;
    Some(call.decide(&Access {
        owner: Some(&backup.account),
        policy: ResourcePolicy::Optional(&policy, &backup.principal_ids),
        context: &|key| tag_context(key, &backup.tags, NO_TAGS),
        ..Access::new(action, &Backup::arn(&backup.region, &backup.account, &backup.id))
    }))
}

/// The backup that `source`, an id or ARN, names, if the caller may create a cluster from it. As
/// at AWS, a policy that allows `DescribeBackups` shares a backup.
pub(super) async fn restorable(
    transaction: &mut Transaction,
    call: &Call<'_>,
    source: &str,
    request_tags: &Tags,
) -> Result<Backup> {
    let id = if source.starts_with("arn:") { backup_id(source)? } else { source };
    let found = transaction.get::<Backup>(id).await?.filter(|backup| {
        backup.region == call.region
            && (source == id || source == Backup::arn(call.region, &backup.account, id))
    });
    let [describe, restore] =
        [DESCRIBE, RESTORE].map(|action| decide(call, found.as_ref()?, action));
    let shared = source != id && [describe, restore].contains(&Some(Ok(())));
    let backup = match found {
        Some(backup) if shared && backup.account != call.caller.account => backup,
        other => owned(call, id, other, request_tags)?,
    };
    if let Some(Err(denial @ Denial::Explicit(_))) = restore {
        let (caller, reason) = (&call.caller.arn, denial.reason(RESTORE));
        let message = format!(
            "User: {caller} is not authorized to perform: {RESTORE} on resource: {source} {reason}"
        );
        return Err(Error::new("CloudHsmAccessDeniedException", message));
    }
    Ok(backup)
}

impl CloudHsm {
    /// Other accounts' backups that the caller may see, without their owners' tags.
    pub(super) async fn shared_backups(&self, call: &Call<'_>) -> Result<Vec<Backup>> {
        let shared = self.database.all::<Backup>().await?.into_iter().filter(|backup| {
            backup.region == call.region
                && backup.account != call.caller.account
                && backup.state == BackupState::Ready
                && decide(call, backup, DESCRIBE) == Some(Ok(()))
        });
        Ok(shared.map(|backup| Backup { tags: Tags::new(), ..backup }).collect())
    }

    pub(super) async fn put_resource_policy(&self, call: &Call<'_>) -> Result<Output> {
        let request: Request = input::parse(call)?;
        let document = request.policy.as_deref().unwrap_or_default();
        validate::length("policy", document.chars().count(), 1..=20_000)?;
        let policy = Policy::parse(document, PolicyKind::Resource);
        let policy = policy.map_err(|error| invalid(error.to_string()))?;
        if policy.principals().any(|principal| *principal == Principal::Everyone) {
            return Err(invalid("A backup's policy must name its principals; * is not allowed."));
        }
        let ids = principals::bind(&self.database, &Vec::from_iter(policy.principals())).await?;
        let change = |backup: &mut Backup| {
            (backup.policy, backup.principal_ids) = (Some(document.into()), ids);
            require_state(&backup.id, backup.state, &[BackupState::Ready])
        };
        modify(&self.database, call, request.own_backup_id(call)?, NO_TAGS, change).await?;
        call.reply(&json!({ "ResourceArn": request.resource_arn, "Policy": document }))
    }

    pub(super) async fn get_resource_policy(&self, call: &Call<'_>) -> Result<Output> {
        let request: Request = input::parse(call)?;
        let id = request.own_backup_id(call)?;
        let backup: Backup = owned(call, id, self.database.get(id).await?, NO_TAGS)?;
        let deleted = principals::deleted(&self.database, &backup.principal_ids).await?;
        let policy = backup.policy.map(|document| deleted.substitute_in(&document));
        call.reply(&Shape::new(json!({ "Policy": policy })))
    }

    pub(super) async fn delete_resource_policy(&self, call: &Call<'_>) -> Result<Output> {
        let request: Request = input::parse(call)?;
        let mut removed = None;
        let change = |backup: &mut Backup| {
            removed = backup.policy.take();
            Ok(())
        };
        modify(&self.database, call, request.own_backup_id(call)?, NO_TAGS, change).await?;
        call.reply(&Shape::new(json!({ "ResourceArn": request.resource_arn, "Policy": removed })))
    }
}
