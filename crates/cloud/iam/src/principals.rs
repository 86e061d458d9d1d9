//! Looks up the users and roles that policies and grants name. These queries bypass the cache,
//! which may still hold the predecessor of a recreated principal.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, Arn, Result};
use casemate_database::{Database, Reads, Record};
use serde::{Deserialize, Serialize};

use crate::policy::{Principal, PrincipalIds};
use crate::records::{Account, Entity, Kind};

/// Entities in one verified read. They can be large, so other calls get their turns in between.
const VERIFIED_BATCH: usize = 16;

/// The members of an [`Entity`] that precede `created`, for reading only.
#[derive(Serialize, Deserialize)]
struct Identity {
    kind: Kind,
    account: AccountId,
    name: String,
    path: String,
    unique_id: String,
}

impl Record for Identity {
    const TABLE: &'static str = Entity::TABLE;

    fn id(&self) -> String {
        self.kind.key(&self.account, &self.name)
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

/// The id of the record that an ARN names. A session's ARN names its role.
fn record_id(arn: &str) -> Option<String> {
    let arn = Arn::parse(arn)?;
    match Vec::from_iter(arn.resource.split('/'))[..] {
        ["user", .., name] => Some(Kind::User.key(&AccountId::new(arn.account), name)),
        ["role", .., name] | ["assumed-role", name, _] => {
            Some(Kind::Role.key(&AccountId::new(arn.account), name))
        }
        _ => None,
    }
}

fn record_ids(arns: &BTreeSet<&String>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(arns.iter().filter_map(|arn| record_id(arn))))
}

fn current_ids(arns: BTreeSet<&String>, found: Vec<Identity>) -> PrincipalIds {
    let found = BTreeMap::from_iter(found.into_iter().map(|it| (it.id(), it)));
    let bind = |arn: &String| {
        let it = found.get(&record_id(arn)?)?;
        let named = Arn::parse(arn)?.service == "sts"
            || *arn == it.kind.arn(&it.account, &it.path, &it.name);
        named.then(|| (arn.clone(), it.unique_id.clone()))
    };
    PrincipalIds(arns.into_iter().filter_map(bind).collect())
}

/// What [`bind`] has found.
pub struct Binding {
    /// The current ids of those principals that are existing users or roles.
    pub ids: PrincipalIds,
    /// The index of the first account, user or role that does not exist.
    pub first_missing: Option<usize>,
}

/// Looks up the accounts, users and roles among `principals`.
pub async fn bind(database: &Database, principals: &[&Principal]) -> Result<Binding> {
    let (mut arns, mut accounts) = (BTreeSet::new(), BTreeSet::new());
    for principal in principals {
        match principal {
            Principal::Arn(arn) => arns.extend([arn]),
            Principal::Account(id) => accounts.extend([id.to_string()]),
            Principal::Everyone | Principal::External(_) => {}
        }
    }
    let (accounts, entities) = (Vec::from_iter(accounts), record_ids(&arns));

    // The binding decides whom a Deny applies to, so a forged id must not get into it.
    let (first, rest) = entities.split_at(entities.len().min(VERIFIED_BATCH));
    let reads = Reads::default().records::<Account>(accounts.iter().cloned());
    let found = database.read_all(&reads.records::<Identity>(first.iter().cloned())).await?;
    let mut identities = found.get_many::<Identity>(first)?;
    for ids in rest.chunks(VERIFIED_BATCH) {
        identities.extend(database.get_many::<Identity>(ids).await?);
    }

    let ids = current_ids(arns, identities);
    let accounts = found.get_many::<Account>(&accounts)?;
    let accounts = BTreeSet::from_iter(accounts.iter().map(|account| &account.id));
    let first_missing = principals.iter().position(|principal| match principal {
        Principal::Everyone | Principal::External(_) => false,
        Principal::Account(id) => !accounts.contains(id),
        Principal::Arn(arn) => !ids.0.contains_key(arn) && !arn.starts_with("arn:aws:sts:"),
    });
    Ok(Binding { ids, first_missing })
}

/// The unique ids of an account's entities. A user keeps its id when it is renamed.
pub async fn unique_ids(database: &Database, account: &AccountId) -> Result<BTreeSet<String>> {
    Ok(database.list::<Identity>(account).await?.into_iter().map(|it| it.unique_id).collect())
}

/// The entries of `ids` whose user or role has been deleted. The records are not verified, so
/// this is for display only.
pub async fn deleted(database: &Database, ids: &PrincipalIds) -> Result<PrincipalIds> {
    Ok(deleted_of_each(database, &[ids]).await?.pop().unwrap_or_default())
}

/// Like [`deleted`], for several bindings at once.
pub async fn deleted_of_each(
    database: &Database,
    bindings: &[&PrincipalIds],
) -> Result<Vec<PrincipalIds>> {
    let arns = bindings.iter().flat_map(|ids| ids.0.keys()).collect();
    let found = database.get_heads(&record_ids(&arns), "created").await?;
    let current = current_ids(arns, found);
    let deleted = |ids: &&PrincipalIds| {
        let mut deleted = PrincipalIds::clone(ids);
        deleted.0.retain(|arn, id| current.0.get(arn) != Some(id));
        deleted
    };
    Ok(bindings.iter().map(deleted).collect())
}
