//! How KMS's records merge. A key belongs together with its replicas, aliases and grants.

mod family;
mod materials;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_database::{Database, Draft, Merge, Record as _, Result, Rules, Secrets, Shape};
use casemate_iam::InterimCalls;
use serde_json::Value;

pub use self::materials::LostMaterial;
use crate::inventory::remarks::{self, Remarked};
use crate::model::deadline::{self, Deadline, RefusedCall};
use crate::model::external::{EXTERNAL_SCHEMA, ExternalStore, OuterKey};
use crate::model::grant::{Grant, Retirable};
use crate::model::key::Key;
use crate::model::records::{Alias, Disposal, KeyCount, LastUse, SCHEMA, Store, Timer};
use crate::model::search::SearchEntry;

fn key_id(table: &str, record: &Value) -> Value {
    record[if table == Key::TABLE { "id" } else { "key_id" }].clone()
}

/// Takes the lost disposals of objects that only the lost history had. Those of `shared` material
/// follow from its key.
fn plan_disposals(draft: &mut Draft<'_>, shared: &BTreeSet<String>) -> Result<()> {
    for merged in draft.merge::<Disposal>(&Shape::TAGGED)? {
        let disposal =
            merged.result.filter(|it| merged.current.is_none() && !shared.contains(&it.id));
        disposal.iter().try_for_each(|it| draft.put(it))?;
    }
    Ok(())
}

/// Creates KMS's tables, for a database on which no front end has run.
pub async fn migrate(database: &Database) -> Result<()> {
    database.migrate(&SCHEMA).await?;
    database.migrate(&remarks::SCHEMA).await?;
    database.migrate(&deadline::SCHEMA).await?;
    database.migrate(&EXTERNAL_SCHEMA).await
}

/// The rules for keys, grants and key stores. Without `secrets`, it compares ciphertexts.
pub async fn merge_rules(
    merge: &mut Merge,
    secrets: Option<&Secrets>,
    calls: Arc<InterimCalls>,
) -> Result<Vec<Rules>> {
    if let Some(secrets) = secrets {
        merge.compare_as_plaintext::<Store>(secrets, "/password").await?;
        merge.compare_as_plaintext::<Store>(secrets, "/next_password").await?;
        merge.compare_as_plaintext::<ExternalStore>(secrets, "/proxy/secret").await?;
    }
    let shared =
        merge.versions::<Key>()?.iter().flatten().flat_map(materials::object_ids).collect();
    Ok(vec![
        Rules::new(
            &[Store::TABLE, ExternalStore::TABLE],
            |_, it| it["account"].clone(),
            stores::plan,
        ),
        Rules::appended(&[OuterKey::TABLE]),
        Rules::new(&[Key::TABLE, Alias::TABLE, Grant::TABLE], key_id, move |it| {
            family::plan(it, &calls)
        }),
        Rules::new(
            &[Disposal::TABLE],
            |_, it| it["id"].clone(),
            move |it| plan_disposals(it, &shared),
        ),
        Rules::quiet(&[LastUse::TABLE]),
        Rules::skipped(&[
            Retirable::TABLE,
            SearchEntry::TABLE,
            Timer::TABLE,
            Deadline::TABLE,
            RefusedCall::TABLE,
            KeyCount::TABLE,
            Remarked::TABLE,
        ]),
    ])
}
