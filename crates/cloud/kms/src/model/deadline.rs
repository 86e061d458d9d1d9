//! Records of the keys that will be deleted or lose their imported material, and of the calls that
//! keys pending deletion still receive. The console and the operator's warnings read them.
//!
//! Both tables can be outdated, because release 0.6 changes keys without updating them. Readers
//! therefore check each record against the key.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use super::key::Key;
use super::record;
use crate::wire::enumeration;

pub(crate) const SCHEMA: Schema = Schema {
    component: "kms-deadlines",
    migrations: &[Migration::Tables(&[Deadline::TABLE, RefusedCall::TABLE])],
};

enumeration! {
    enum Loss { Deletion = "Deletion", Expiry = "Expiry" }
}

/// A record that is derived from a key, and can be outdated.
pub(crate) trait Hint: Record {
    /// The id of the key's record.
    fn key(&self) -> &String;

    /// Whether this record still agrees with `key`.
    fn is_valid_for(&self, key: &Key) -> bool;
}

/// The time at which a key is deleted or its imported material expires. This copies the key's
/// `Timer`, except that timers for rotations have no copy. Ids sort by `loss` and then by time.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Deadline {
    pub(crate) loss: Loss,
    pub(crate) due: UnixMillis,
    key: String,
    owner: String,
}
record!(Deadline, "kms_deadlines", |it| id: id(it.loss, it.due, &it.key), scope: it.owner.clone());

fn id(loss: Loss, due: UnixMillis, key: &str) -> String {
    format!("{loss}/{due:020}/{key}")
}

impl Deadline {
    pub(crate) fn of(key: &Key) -> Option<Self> {
        let due = key.timer.filter(|_| key.next_rotation().is_none())?;
        let loss = key.deletion.and_then(|it| it.at).map_or(Loss::Expiry, |_| Loss::Deletion);
        Some(Self { loss, due, key: key.id(), owner: key.scope() })
    }

    /// The ids that the key's deadline at `due` can have, one for each kind of loss.
    pub(crate) fn possible_ids(key: &Key, due: UnixMillis) -> [String; 2] {
        [Loss::Deletion, Loss::Expiry].map(|loss| id(loss, due, &key.id()))
    }
}

impl Hint for Deadline {
    fn key(&self) -> &String {
        &self.key
    }

    fn is_valid_for(&self, key: &Key) -> bool {
        Self::of(key).as_ref() == Some(self)
    }
}

/// The last authorized call that failed because the key is pending deletion.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RefusedCall {
    pub(crate) key: String,
    /// The scheduled time of the deletion. This distinguishes the current deletion from an earlier
    /// one that was cancelled.
    pub(crate) deletion: Option<UnixMillis>,
    pub(crate) operation: String,
    pub(crate) caller: String,
    pub(crate) time: UnixMillis,
}
record!(RefusedCall, "kms_refused_calls", |it| id: it.key.clone());

impl Hint for RefusedCall {
    fn key(&self) -> &String {
        &self.key
    }

    fn is_valid_for(&self, key: &Key) -> bool {
        key.deletion.is_some_and(|it| it.at == self.deletion)
    }
}
