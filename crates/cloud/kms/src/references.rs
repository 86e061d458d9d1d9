//! Finds dangling references between KMS's records, such as an alias of a key that does not exist.
//!
//! References from keys to HSM objects are checked by `inventory` instead.

use casemate_database::{Database, Gap, Record as _, Reference, Result};
use casemate_iam::Account;

use crate::model::external::{ExternalStore, OuterKey};
use crate::model::grant::Grant;
use crate::model::key::{Key, Origin};
use crate::model::records::{Alias, KeyCount, Store};
use crate::model::{arn, path};

fn of_key(key: Key) -> Vec<Reference> {
    let alias = |name: &String| Reference::to::<Alias>(arn(&key.region, &key.account, name));
    let mut references = Vec::from_iter(key.aliases.iter().map(alias));
    references.push(Reference::to::<Account>(&key.account));
    match &key.store {
        Some(store) if key.origin == Origin::Xks => references
            .extend([Reference::to::<ExternalStore>(store), Reference::to::<OuterKey>(key.id())]),
        Some(store) => references.push(Reference::to::<Store>(store)),
        None => {}
    }
    references
}

/// Lists the records that KMS's records refer to, but that the database lacks. Nothing may write to
/// the database during the call.
pub async fn gaps(database: &Database) -> Result<Vec<Gap>> {
    crate::migrate(database).await?;

    let mut gaps = database.follow(of_key).await?;
    let of_alias = |it: Alias| vec![Reference::to::<Key>(path(&it.region, &it.key_id))];
    gaps.extend(database.follow(of_alias).await?);
    gaps.extend(database.follow(|it: Grant| vec![Reference::to::<Key>(it.scope())]).await?);

    let mut counts = Vec::new();
    database.visit_unverified(|it: KeyCount| counts.push(it)).await?;
    // An owner with a slash is an account in a region. The other owners are custom key stores.
    for KeyCount { owner, keys } in counts.into_iter().filter(|it| it.owner.contains('/')) {
        let found = database.count::<Key>(&owner).await?;
        if found < keys {
            let what = format!("{} of its {keys} keys are missing", keys - found);
            gaps.push(Gap::new(KeyCount::TABLE, &owner, what));
        }
    }
    Ok(gaps)
}
