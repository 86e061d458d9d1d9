//! Checks, after a restore, that every record to which an IAM record refers exists.

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Arn};
use casemate_database::{Database, Gap, Record as _, Reference, Result};

use crate::records::{AccessKey, Account, Entity, Kind};

/// Returns a reference to the policy with this ARN if it belongs to `account`. A built-in policy
/// gives `None`, because it has no record.
fn own_policy(account: &AccountId, arn: &str) -> Option<Reference> {
    let name = Arn::parse(arn).filter(|it| it.account == account)?.resource.rsplit('/').next()?;
    Some(Reference::to::<Entity>(Kind::Policy.key(account, name)))
}

fn of_entity(Entity { account, attached, boundary, .. }: Entity) -> Vec<Reference> {
    let policies = attached.iter().chain(&boundary).filter_map(|arn| own_policy(&account, arn));
    policies.chain([Reference::to::<Account>(&account)]).collect()
}

/// Finds the accounts, policies and groups that IAM's records refer to but that are missing from
/// the database. Nothing may write to the database while this runs.
pub async fn gaps(database: &Database) -> Result<Vec<Gap>> {
    let mut gaps = database.follow(of_entity).await?;
    gaps.extend(database.follow(|it: AccessKey| vec![Reference::to::<Account>(it.account)]).await?);

    // A user refers to its groups by their unique ids. Those are not record ids, so `follow` cannot
    // check them.
    let mut groups = BTreeSet::new();
    let mut memberships = Vec::new();
    let visit = |entity: Entity| {
        memberships.extend(entity.groups.iter().map(|group| (entity.id(), group.clone())));
        groups.extend((entity.kind == Kind::Group).then_some(entity.unique_id));
    };
    database.visit_unverified(visit).await?;

    for (user, group) in memberships.iter().filter(|(_, group)| !groups.contains(group)) {
        gaps.push(Gap::new(Entity::TABLE, user, format!("its group {group} is missing")));
    }
    Ok(gaps)
}
