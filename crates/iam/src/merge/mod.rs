//! Merges the IAM records of a lost history: accounts and revocations.
//!
//! It adds no credential, identity or permission. Their owners could not see them after the loss,
//! and so could not have revoked them.

mod narrowing;

use std::collections::{BTreeMap, BTreeSet};

use casemate_database::{Merge, Record as _, Resolution, Result, Transaction, Versions};
use serde_json::Value;

pub use self::narrowing::narrows;
use crate::events::DELETED_KEYS;
use crate::instance_profiles::InstanceProfile;
use crate::records::{AccessKey, Account, Entity, Kind, SESSIONS};
use crate::sessions;
use crate::uses::LastUse;

/// Only the operator changes an account, so a lost change is taken if there was none since.
fn merge_account(versions: &Versions<Value>) -> Resolution<Value> {
    versions.lost.clone().filter(|_| versions.base == versions.current).into()
}

fn merge_provider(versions: &Versions<Value>) -> Resolution<Value> {
    let created = |provider: Option<&Value>| provider.map(|it| it["created"].clone());
    if versions.deleted().is_some()
        && created(versions.base.as_ref()) == created(versions.deleted())
    {
        return Resolution::Delete;
    }
    let Some((base, lost, current)) = versions.all() else { return Resolution::Keep };
    let has =
        |provider: &Value, id| provider["client_ids"].as_array().is_some_and(|it| it.contains(id));
    let mut provider = current.clone();
    let Some(ids) = current["client_ids"].as_array() else { return Resolution::Keep };
    provider["client_ids"] =
        ids.iter().filter(|id| has(lost, *id) || !has(base, *id)).cloned().collect();
    Some(provider).filter(|it| it != current).into()
}

fn merge_instance_profile(versions: &Versions<InstanceProfile>) -> Resolution<InstanceProfile> {
    let (Some(base), Some(current)) = (&versions.base, &versions.current) else {
        return Resolution::Keep;
    };
    match versions.lost.as_ref().filter(|lost| lost.unique_id == base.unique_id) {
        _ if base.unique_id != current.unique_id || base.role != current.role => Resolution::Keep,
        None => Resolution::Delete,
        Some(lost) if lost.role == base.role || base.role.is_none() => Resolution::Keep,
        Some(_) => Resolution::Put(InstanceProfile { role: None, ..current.clone() }),
    }
}

/// Whether the key is active, and its deactivations, each of which ends its console sessions.
fn merge_activation(base: Option<&AccessKey>, lost: &AccessKey, key: &AccessKey) -> (bool, u32) {
    let deactivations = lost.deactivations.saturating_sub(base.map_or(0, |it| it.deactivations));
    if deactivations == 0 {
        return (key.active, key.deactivations);
    }
    (key.active && lost.active, key.deactivations.max(lost.deactivations))
}

fn default_document(policy: &Entity) -> Option<&str> {
    policy.versions.by_id.get(&policy.versions.default).map(|it| it.document.as_str())
}

/// The ARNs of the policies, and the unique ids of the groups, that have a Deny. To take one of
/// them from an identity can allow a request.
fn denying(entities: &[Entity]) -> BTreeSet<String> {
    let denies = |document: Option<&str>| !narrows(document, None);
    let policies = entities.iter().filter(|it| denies(default_document(it)));
    let policies: BTreeSet<_> = policies.map(Entity::arn).collect();
    let groups = entities.iter().filter(|it| {
        it.inline.values().any(|it| denies(Some(it))) || !it.attached.is_disjoint(&policies)
    });
    groups.map(|it| it.unique_id.clone()).chain(policies.iter().cloned()).collect()
}

/// Applies the lost changes that take permissions away, to the parts that are unchanged since.
fn restrict(base: &Entity, lost: &Entity, current: &Entity, denying: &BTreeSet<String>) -> Entity {
    let mut entity = current.clone();
    let is_taken = |[base, lost, current]: [Option<&str>; 3]| {
        base == current && base != lost && narrows(base, lost)
    };
    for name in base.inline.keys().chain(lost.inline.keys()) {
        if is_taken([base, lost, current].map(|it| it.inline.get(name).map(String::as_str))) {
            entity.inline.remove(name);
            entity.inline.extend(lost.inline.get(name).map(|it| (name.clone(), it.clone())));
        }
    }
    if is_taken([base, lost, current].map(|it| it.trust_policy.as_deref())) {
        entity.trust_policy.clone_from(&lost.trust_policy);
        entity.trusted_ids.clone_from(&lost.trusted_ids);
    }
    if is_taken([base, lost, current].map(default_document))
        && base.versions.by_id.keys().eq(current.versions.by_id.keys())
    {
        entity.versions.clone_from(&lost.versions);
    }
    let stays = |id: &String, base: &BTreeSet<String>, lost: &BTreeSet<String>| {
        !base.contains(id) || lost.contains(id) || denying.contains(id)
    };
    entity.attached.retain(|arn| stays(arn, &base.attached, &lost.attached));
    entity.groups.retain(|id| stays(id, &base.groups, &lost.groups));
    entity
}

/// `renamed` has the lost history's changed entities by unique id. A renamed one has another record.
fn merge_entity(
    versions: &Versions<Entity>,
    renamed: &BTreeMap<String, Entity>,
    account: &[Entity],
) -> Resolution<Entity> {
    let (Some(base), Some(current)) = (&versions.base, &versions.current) else {
        return Resolution::Keep;
    };
    if base.unique_id != current.unique_id {
        return Resolution::Keep;
    }
    if let Some(lost) = renamed.get(&current.unique_id) {
        return Resolution::Put(restrict(base, lost, current, &denying(account)));
    }
    let arn = current.arn();
    let is_in_use = account.iter().any(|it| {
        it.groups.contains(&current.unique_id)
            || it.attached.contains(&arn)
            || it.boundary.as_ref() == Some(&arn)
    });
    if is_in_use { Resolution::Keep } else { Resolution::Delete }
}

async fn write_access_key(merge: &Merge, tx: &mut Transaction, id: &str) -> Result<()> {
    let Versions { base, lost, current } = merge.versions::<AccessKey>(tx, id).await?;
    match (lost, current) {
        (None, Some(key)) => sessions::delete(tx, &key).await,
        (Some(lost), Some(key)) => {
            let (active, deactivations) = merge_activation(base.as_ref(), &lost, &key);
            tx.put(&AccessKey { active, deactivations, ..key }).await
        }
        (_, None) => Ok(()),
    }
}

async fn merge_entities(merge: &mut Merge) -> Result<()> {
    let lost = merge.lost::<Entity>()?.into_iter().map(|it| (it.unique_id.clone(), it)).collect();
    // A group or policy is deleted only once nothing refers to it.
    for kinds in [&[Kind::User, Kind::Role][..], &[Kind::Group], &[Kind::Policy]] {
        for id in merge.ids(Entity::TABLE) {
            let mut tx = merge.begin().await?;
            let versions = merge.versions::<Entity>(&mut tx, &id).await?;
            let Some(current) = versions.current.as_ref().filter(|it| kinds.contains(&it.kind))
            else {
                continue;
            };
            match merge_entity(&versions, &lost, &tx.list(&current.account).await?) {
                Resolution::Keep => {}
                Resolution::Put(entity) => tx.put(&entity).await?,
                Resolution::Delete => {
                    tx.delete_scope::<AccessKey>(&current.unique_id).await?;
                    tx.delete::<Entity>(&id).await?;
                }
            }
            merge.commit(tx).await?;
        }
    }
    Ok(())
}

/// Merges what a lost history did to accounts, credentials and permissions.
pub async fn merge_lost_writes(merge: &mut Merge) -> Result<()> {
    merge.resolve(Account::TABLE, merge_account).await?;
    for id in merge.ids(AccessKey::TABLE) {
        let mut tx = merge.begin().await?;
        write_access_key(merge, &mut tx, &id).await?;
        merge.commit(tx).await?;
    }
    Box::pin(merge_entities(merge)).await?;
    merge.resolve("iam_oidc_providers", merge_provider).await?;
    merge.resolve(InstanceProfile::TABLE, merge_instance_profile).await?;
    // The holder of a lost session asks for another.
    merge.ignore_scope(AccessKey::TABLE, SESSIONS);
    merge.add_created(DELETED_KEYS).await?;
    merge.ignore_tables(&["iam_session_expiries", DELETED_KEYS, LastUse::TABLE]);
    merge.ignore_members(AccessKey::TABLE, &["deactivations"]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn document(effect: &str) -> String {
        json!({ "Statement": { "Effect": effect, "Action": "*" } }).to_string()
    }

    fn policy(effect: &str) -> Entity {
        let mut policy = Entity::new(Kind::Policy, "1", "/", effect);
        policy.versions.default = policy.versions.add(document(effect), 0);
        policy
    }

    fn resolve(base: &Entity, lost: Option<&Entity>, account: &[Entity]) -> Resolution<Entity> {
        let renamed = lost.iter().map(|it| (it.unique_id.clone(), (*it).clone())).collect();
        let (lost, current) =
            (lost.filter(|it| it.name == base.name).cloned(), account.first().cloned());
        merge_entity(&Versions { base: Some(base.clone()), lost, current }, &renamed, account)
    }

    #[test]
    fn only_changes_that_take_permissions_away_are_applied() {
        let plain = Entity::new(Kind::User, "1", "/", "user");
        let mut full = plain.clone();
        for effect in ["Allow", "Deny"] {
            full.inline.insert(effect.into(), document(effect));
            full.attached.insert(policy(effect).arn());
        }
        for (base, lost, attached) in
            [(&full, &plain, vec![policy("Deny").arn()]), (&plain, &full, vec![])]
        {
            let account = [base.clone(), policy("Allow"), policy("Deny")];
            let Resolution::Put(user) = resolve(base, Some(lost), &account) else { panic!() };
            assert_eq!(Vec::from_iter(user.inline.keys()), ["Deny"]);
            assert_eq!(Vec::from_iter(user.attached), attached);
        }
    }

    #[test]
    fn a_deletion_spares_a_successor_a_renamed_user_and_a_policy_in_use() {
        let new_user = || Entity::new(Kind::User, "1", "/", "user");
        let user = new_user();
        let is_deleted = |base, lost, account: &[Entity]| {
            matches!(resolve(base, lost, account), Resolution::Delete)
        };
        let (successor, renamed) = (new_user(), Entity { name: "other".into(), ..user.clone() });
        let account = [user.clone()];
        assert!(is_deleted(&user, None, &account) && is_deleted(&user, Some(&successor), &account));
        assert!(
            !is_deleted(&user, None, &[new_user()]) && !is_deleted(&user, Some(&renamed), &account)
        );
        let boundary = policy("Allow");
        let bounded = Entity { boundary: Some(boundary.arn()), ..new_user() };
        assert!(!is_deleted(&boundary, None, &[boundary.clone(), bounded]));
    }

    #[test]
    fn an_instance_profile_loses_its_role_or_is_deleted_and_gains_nothing() {
        let empty = InstanceProfile::new("1", "/", "web");
        let with = |role: &str| InstanceProfile { role: Some(role.into()), ..empty.clone() };
        let resolve = |base: &InstanceProfile, lost: Option<InstanceProfile>, current| {
            let (base, current) = (Some(base.clone()), Some(current));
            merge_instance_profile(&Versions { base, lost, current })
        };
        let emptied = Resolution::Put(empty.clone());
        assert_eq!(resolve(&with("a"), Some(with("b")), with("a")), emptied);
        assert_eq!(resolve(&with("a"), None, with("a")), Resolution::Delete);
        assert_eq!(resolve(&empty, Some(with("a")), empty.clone()), Resolution::Keep);
        assert_eq!(resolve(&with("a"), None, with("b")), Resolution::Keep);
        assert_eq!(resolve(&empty, None, InstanceProfile::new("1", "/", "web")), Resolution::Keep);
    }

    #[test]
    fn a_provider_loses_the_client_ids_that_were_removed_and_gains_none() {
        let provider = |ids: &[&str]| Some(json!({ "created": 1, "client_ids": ids }));
        let (base, current) = (provider(&["a", "b"]), provider(&["a", "b", "c"]));
        let changed = Versions { base, lost: provider(&["b", "d"]), current };
        assert_eq!(merge_provider(&changed), Resolution::from(provider(&["b", "c"])));
        assert_eq!(merge_provider(&Versions { lost: None, ..changed }), Resolution::Delete);
    }
}
