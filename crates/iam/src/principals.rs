//! Looks up the users and roles that policies and grants name. These queries bypass the cache,
//! which may still hold the predecessor of a recreated principal.

use std::collections::BTreeSet;

use casemate_aws_wire::{Arn, Result};
use casemate_database::Database;

use crate::policy::{Principal, PrincipalIds};
use crate::records::{Account, Entity, Kind};

/// The unique id of the user or role that an ARN names. A session's ARN names its role.
async fn unique_id(database: &Database, text: &str) -> Result<Option<String>> {
    let Some(arn) = Arn::parse(text) else { return Ok(None) };
    let segments: Vec<_> = arn.resource.split('/').collect();
    let (kind, name) = match segments[..] {
        ["user", .., name] => (Kind::User, name),
        ["role", .., name] | ["assumed-role", name, _] => (Kind::Role, name),
        _ => return Ok(None),
    };
    let entity = database.get::<Entity>(&kind.key(arn.account, name)).await?;
    Ok(entity.filter(|it| arn.service == "sts" || it.arn() == text).map(|it| it.unique_id))
}

/// The current ids of those principals that are existing users or roles.
pub async fn bind(database: &Database, principals: &[&Principal]) -> Result<PrincipalIds> {
    let arns = BTreeSet::from_iter(principals.iter().filter_map(|principal| match principal {
        Principal::Arn(arn) => Some(arn),
        _ => None,
    }));
    let mut ids = PrincipalIds::default();
    for arn in arns {
        ids.0.extend(unique_id(database, arn).await?.map(|id| (arn.clone(), id)));
    }
    Ok(ids)
}

/// Whether the account, user or role exists. `ids` comes from [`bind`] with this principal.
pub async fn exists(
    database: &Database,
    principal: &Principal,
    ids: &PrincipalIds,
) -> Result<bool> {
    Ok(match principal {
        Principal::Everyone | Principal::External(_) => true,
        Principal::Account(id) => database.get::<Account>(id).await?.is_some(),
        Principal::Arn(arn) => ids.0.contains_key(arn) || arn.starts_with("arn:aws:sts:"),
    })
}

/// The entries of `ids` whose user or role has been deleted.
pub async fn deleted(database: &Database, ids: &PrincipalIds) -> Result<PrincipalIds> {
    let mut deleted = PrincipalIds::default();
    for (arn, id) in &ids.0 {
        if unique_id(database, arn).await?.as_ref() != Some(id) {
            deleted.0.insert(arn.clone(), id.clone());
        }
    }
    Ok(deleted)
}
