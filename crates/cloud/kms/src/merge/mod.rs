//! How KMS's records merge. A key belongs together with its replicas, aliases and grants.

mod family;
mod materials;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_database::{
    Database, Draft, Merge, Record as _, Result, Rules, Schema, Secrets, Shape,
};
use casemate_iam::InterimCalls;

pub use self::materials::LostMaterial;
use crate::inventory::remarks::{self, Remarked};
use crate::model::deadline::{self, Deadline, RefusedCall};
use crate::model::external::{EXTERNAL_SCHEMA, ExternalStore, OuterKey};
use crate::model::grant::{Grant, Retirable};
use crate::model::key::Key;
use crate::model::records::{Alias, Disposal, KeyCount, LastUse, SCHEMA, Store, Timer};
use crate::model::search::SearchEntry;
use crate::object_counts::{self, ObjectCount};

/// KMS's tables.
pub const SCHEMAS: &[&Schema] =
    &[&SCHEMA, &EXTERNAL_SCHEMA, &remarks::SCHEMA, &deadline::SCHEMA, &object_counts::SCHEMA];

/// Takes the lost disposals of objects that only the lost history had. Those of `shared` material
/// follow from its key.
fn plan_disposals(draft: &mut Draft<'_>, shared: &BTreeSet<String>) -> Result<()> {
    for merged in draft.merge::<Disposal>(&Shape::PLAIN)? {
        let disposal =
            merged.result.filter(|it| merged.current.is_none() && !shared.contains(&it.id));
        disposal.iter().try_for_each(|it| draft.put(it))?;
    }
    Ok(())
}

/// Creates KMS's tables, for a database on which no front end has run.
pub async fn migrate(database: &Database) -> Result<()> {
    database.migrate_all(SCHEMAS).await
}

/// Returns the `shared` material for [`merge_rules`]. Without `secrets`, the merge compares
/// ciphertexts.
pub async fn prepare_merge(
    merge: &mut Merge,
    secrets: Option<&Secrets>,
) -> Result<BTreeSet<String>> {
    if let Some(secrets) = secrets {
        merge.compare_as_plaintext::<Store>(secrets, |it| Some(&mut it.password)).await?;
        merge.compare_as_plaintext::<Store>(secrets, |it| it.next_password.as_mut()).await?;
        merge
            .compare_as_plaintext::<ExternalStore>(secrets, |it| Some(&mut it.proxy.secret))
            .await?;
    }
    Ok(merge.versions::<Key>()?.iter().flatten().flat_map(materials::object_ids).collect())
}

/// The rules for keys, grants and key stores.
#[must_use]
pub fn merge_rules(shared: BTreeSet<String>, calls: Arc<InterimCalls>) -> Vec<Rules> {
    let now = UnixMillis::now();
    vec![
        Rules::new(
            &[(Store::TABLE, &["account"]), (ExternalStore::TABLE, &["account"])],
            stores::plan,
        ),
        Rules::appended(&[OuterKey::TABLE]),
        Rules::new(
            &[(Key::TABLE, &["id"]), (Alias::TABLE, &["key_id"]), (Grant::TABLE, &["key_id"])],
            move |it| family::plan(it, &calls, now),
        ),
        Rules::new(&[(Disposal::TABLE, &["id"])], move |it| plan_disposals(it, &shared)),
        Rules::quiet(&[LastUse::TABLE]),
        Rules::skipped(&[
            Retirable::TABLE,
            SearchEntry::TABLE,
            Timer::TABLE,
            Deadline::TABLE,
            RefusedCall::TABLE,
            KeyCount::TABLE,
            ObjectCount::TABLE,
            Remarked::TABLE,
        ]),
    ]
}
