//! The records that IAM's records name.

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Arn};
use casemate_database::{Database, Gap, Record as _, Reference, Result};

use crate::records::{AccessKey, Account, Entity, Kind};

/// The built-in policies have no records.
fn own_policy(account: &AccountId, arn: &str) -> Option<Reference> {
    let name = Arn::parse(arn).filter(|it| it.account == account)?.resource.rsplit('/').next()?;
    Some(Reference::to::<Entity>(Kind::Policy.key(account, name)))
}

fn of_entity(Entity { account, attached, boundary, .. }: Entity) -> Vec<Reference> {
    let policies = attached.iter().chain(&boundary).filter_map(|arn| own_policy(&account, arn));
    policies.chain([Reference::to::<Account>(&account)]).collect()
}

/// What IAM's records name, and the database lacks. Nobody may write meanwhile.
pub async fn gaps(database: &Database) -> Result<Vec<Gap>> {
    let mut gaps = database.follow(of_entity).await?;
    gaps.extend(database.follow(|it: AccessKey| vec![Reference::to::<Account>(it.account)]).await?);
    // Groups are named by their unique ids, which are not the ids of their records.
    let (mut groups, mut memberships) = (BTreeSet::new(), Vec::new());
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
