//! Finds, for the operator, the keys that may be about to be lost by mistake: keys that are pending
//! deletion but still called, and keys with imported material that expires soon.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Record as _, Result};
use serde::{Deserialize, Serialize};

use crate::model::DAY;
use crate::model::deadline::{Deadline, Hint, Loss, RefusedCall};
use crate::model::key::Key;

pub(crate) const PAGE: usize = 200;
/// How long before its expiry the console shows imported material to its owner.
pub(crate) const OWNERS_NOTICE: Duration = Duration::from_hours(30 * 24);
/// How long before the expiry the operator is warned: later than the owner, but early enough to
/// span a weekend.
const OPERATORS_NOTICE: Duration = Duration::from_hours(3 * 24);
/// The most keys counted of each kind, which bounds the work of each health poll.
const COUNTED_MAX: usize = 1000;

/// A key that was called while it is pending deletion.
pub struct CalledKey {
    /// The key's ARN.
    pub arn: String,
    /// When the key will be deleted. `None` while a primary key waits for the deletion of its
    /// replicas.
    pub deletion: Option<UnixMillis>,
    /// The operation of the last recorded call.
    pub operation: String,
    /// The ARN of the principal that made that call.
    pub caller: String,
    /// The time of that call.
    pub time: UnixMillis,
}

/// A key whose imported material expires within three days.
pub struct ExpiringKey {
    /// The key's ARN.
    pub arn: String,
    /// When the key's imported material expires.
    pub expiry: UnixMillis,
}

/// The numbers of keys that may be about to be lost by mistake, up to 1,000 of each kind.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeysAtRisk {
    /// The keys that are pending deletion, and were called in the last 24 hours.
    pub called: usize,
    /// The keys whose imported material expires within three days.
    pub expiring: usize,
}

impl KeysAtRisk {
    /// Counts the keys at risk in all accounts.
    pub async fn count(database: &Database) -> Result<Self> {
        Ok(Self {
            called: CalledKey::list(database, UnixMillis::now() - DAY, COUNTED_MAX).await?.len(),
            expiring: ExpiringKey::list(database, COUNTED_MAX).await?.len(),
        })
    }
}

/// Pairs each hint with its key, and drops the hints that are outdated.
pub(crate) async fn with_keys<H: Hint>(
    database: &Database,
    hints: Vec<H>,
) -> Result<Vec<(H, Key)>> {
    let ids = Vec::from_iter(hints.iter().map(|it| it.key().clone()));
    let keys = database.get_many::<Key>(&ids).await?;
    let keys = BTreeMap::from_iter(keys.into_iter().map(|it| (it.id(), it)));

    let with_key = |hint: H| {
        let key = keys.get(hint.key()).filter(|key| hint.is_valid_for(key))?;
        Some((hint, key.clone()))
    };
    Ok(hints.into_iter().filter_map(with_key).collect())
}

impl CalledKey {
    /// Up to `limit` keys whose last call was at `since` or later.
    pub async fn list(database: &Database, since: UnixMillis, limit: usize) -> Result<Vec<Self>> {
        let mut found = Vec::new();
        let mut after = String::new();
        while found.len() < limit {
            let mut page = database.scan::<RefusedCall>(&after, PAGE).await?;
            let Some(last) = page.last() else { break };
            after = last.id();

            page.retain(|it| it.time >= since);
            for (call, key) in with_keys(database, page).await? {
                let RefusedCall { deletion, operation, caller, time, .. } = call;
                found.push(Self { arn: key.arn(), deletion, operation, caller, time });
            }
        }

        found.truncate(limit);
        Ok(found)
    }
}

impl ExpiringKey {
    /// Up to `limit` keys, the most urgent first.
    pub async fn list(database: &Database, limit: usize) -> Result<Vec<Self>> {
        let mut found = Vec::new();
        let mut after = Loss::Expiry.to_string();
        let horizon = UnixMillis::now() + OPERATORS_NOTICE;
        while found.len() < limit {
            let mut page = database.scan::<Deadline>(&after, PAGE).await?;
            page.retain(|it| it.loss == Loss::Expiry && it.due <= horizon);
            let Some(last) = page.last() else { break };
            after = last.id();

            let current = with_keys(database, page).await?;
            found.extend(current.iter().map(|(it, key)| Self { arn: key.arn(), expiry: it.due }));
        }

        found.truncate(limit);
        Ok(found)
    }
}
