//! Looks up the unique ids of the users and roles that resource policies and grants name.
//!
//! A policy is *bound* to those ids when it is saved, so that a user or role created later under
//! the same name does not inherit its permissions. The queries here bypass the cache, which may
//! still hold a deleted principal after one with the same name has been created.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, Arn, Result};
use casemate_database::{Database, Found, Reads, Record};
use serde::{Deserialize, Serialize};

use crate::policy::{Principal, PrincipalIds};
use crate::records::{Account, Entity, Kind};

/// The number of entities in one read that verifies their MACs. Entities can be large, so small
/// batches let other calls run in between.
const VERIFIED_BATCH: usize = 16;

/// The leading members of a stored [`Entity`], up to but excluding `created`. This type is only
/// read, never written.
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

/// Returns the record id of the user or role that an ARN names. A role session's ARN gives the id
/// of its role.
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

/// Maps each of `arns` to the unique id of the matching record in `found`. The ARN of a user or
/// role must match exactly, including its path.
fn current_ids(arns: BTreeSet<&String>, found: Vec<Identity>) -> PrincipalIds {
    let found = BTreeMap::from_iter(found.into_iter().map(|it| (it.id(), it)));
    let bind = |arn: &String| {
        let identity = found.get(&record_id(arn)?)?;
        let named = Arn::parse(arn)?.service == "sts"
            || *arn == identity.kind.arn(&identity.account, &identity.path, &identity.name);
        named.then(|| (arn.clone(), identity.unique_id.clone()))
    };
    PrincipalIds(arns.into_iter().filter_map(bind).collect())
}

/// The result of [`bind`].
pub struct Binding {
    /// The current unique ids of the principals that are existing users or roles.
    pub ids: PrincipalIds,
    /// The index of the first account, user or role that does not exist. A session counts as its
    /// role.
    pub first_missing: Option<usize>,
}

/// Returns the ARNs among `principals`, and the ids of the accounts among them.
fn split<'a>(principals: &[&'a Principal]) -> (BTreeSet<&'a String>, Vec<String>) {
    let mut arns = BTreeSet::new();
    let mut accounts = BTreeSet::new();
    for principal in principals {
        match principal {
            Principal::Arn(arn) => arns.extend([arn]),
            Principal::Account(id) => accounts.extend([id.to_string()]),
            Principal::Everyone | Principal::External(_) => {}
        }
    }
    (arns, Vec::from_iter(accounts))
}

/// Names the first batch of the users and roles that `arns` name.
fn first_batch(arns: &BTreeSet<&String>) -> Reads {
    Reads::default().records::<Identity>(record_ids(arns).into_iter().take(VERIFIED_BATCH))
}

/// Returns the records with these ids, and reads those that `found` does not cover.
async fn look_up<R: Record>(
    database: &Database,
    found: &Found<'_>,
    ids: Vec<String>,
) -> Result<Vec<R>> {
    let (covered, rest): (Vec<_>, Vec<_>) = ids.into_iter().partition(|id| found.covers::<R>(id));
    let mut records = found.get_many(&covered)?;
    for ids in rest.chunks(VERIFIED_BATCH) {
        records.extend(database.get_many::<R>(ids).await?);
    }
    Ok(records)
}

/// Names the records with which [`bind_with`] needs no round trip, for all but long policies.
pub(crate) fn reads_to_bind(principals: &[&Principal]) -> Reads {
    let (arns, accounts) = split(principals);
    first_batch(&arns).records::<Account>(accounts)
}

/// Looks up the accounts, users and roles among `principals`.
pub async fn bind(database: &Database, principals: &[&Principal]) -> Result<Binding> {
    let found = database.read_or_presume(&reads_to_bind(principals)).await?;
    bind_with(database, &found, principals).await
}

/// Like [`bind`], with records that were read ahead.
pub(crate) async fn bind_with(
    database: &Database,
    found: &Found<'_>,
    principals: &[&Principal],
) -> Result<Binding> {
    // The binding decides to whom a Deny applies, so read whole records and verify their MACs. A
    // forged id must not get into it.
    let (arns, accounts) = split(principals);
    let identities = look_up(database, found, record_ids(&arns)).await?;
    let accounts = look_up::<Account>(database, found, accounts).await?;

    let ids = current_ids(arns, identities);
    let accounts = BTreeSet::from_iter(accounts.iter().map(|account| &account.id));
    let first_missing = principals.iter().position(|principal| match principal {
        Principal::Everyone | Principal::External(_) => false,
        Principal::Account(id) => !accounts.contains(id),
        Principal::Arn(_) => ids.unbound(principal).is_some(),
    });
    Ok(Binding { ids, first_missing })
}

/// Returns the unique ids of all entities in an account. A user keeps its id when it is renamed.
pub async fn unique_ids(database: &Database, account: &AccountId) -> Result<BTreeSet<String>> {
    Ok(database.list::<Identity>(account).await?.into_iter().map(|it| it.unique_id).collect())
}

/// Returns the entries of `ids` whose user or role has been deleted. The records' MACs are not
/// verified, so use the result only for display.
pub async fn deleted(database: &Database, ids: &PrincipalIds) -> Result<PrincipalIds> {
    Ok(deleted_of_each(database, &[ids]).await?.pop().unwrap_or_default())
}

/// Like [`deleted`], for several bindings at once.
pub async fn deleted_of_each(
    database: &Database,
    bindings: &[&PrincipalIds],
) -> Result<Vec<PrincipalIds>> {
    let found = database.get_heads(&record_ids(&bound_arns(bindings)), "created").await?;
    Ok(deleted_among(bindings, found))
}

/// Names the records with which [`deleted_with`] needs no round trip, for all but long policies.
pub(crate) fn reads_of_bound(bindings: &[&PrincipalIds]) -> Reads {
    first_batch(&bound_arns(bindings))
}

/// Like [`deleted_of_each`], with records that were read ahead.
pub(crate) async fn deleted_with(
    database: &Database,
    found: &Found<'_>,
    bindings: &[&PrincipalIds],
) -> Result<Vec<PrincipalIds>> {
    let found = look_up(database, found, record_ids(&bound_arns(bindings))).await?;
    Ok(deleted_among(bindings, found))
}

fn bound_arns<'a>(bindings: &[&'a PrincipalIds]) -> BTreeSet<&'a String> {
    bindings.iter().flat_map(|ids| ids.0.keys()).collect()
}

fn deleted_among(bindings: &[&PrincipalIds], found: Vec<Identity>) -> Vec<PrincipalIds> {
    let current = current_ids(bound_arns(bindings), found);
    let deleted = |ids: &&PrincipalIds| {
        let mut deleted = PrincipalIds::clone(ids);
        deleted.0.retain(|arn, id| current.0.get(arn) != Some(id));
        deleted
    };
    bindings.iter().map(deleted).collect()
}
