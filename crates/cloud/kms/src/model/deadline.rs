//! The keys that are about to lose their material, and the calls that they still receive.
//!
//! Both tables are only hints, because release 0.6 changes keys without them. Readers check each
//! record against its key.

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

/// A record that says something about a key, and can be outdated.
pub(crate) trait Hint: Record {
    /// The id of the key's record.
    fn key(&self) -> &String;

    fn holds_for(&self, key: &Key) -> bool;
}

/// A copy of a key's `Timer`, unless that is for a rotation. Ids sort by kind and then by time.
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

    /// The ids that the copy of a key's timer for `due` can have.
    pub(crate) fn possible_ids(key: &Key, due: UnixMillis) -> [String; 2] {
        [Loss::Deletion, Loss::Expiry].map(|loss| id(loss, due, &key.id()))
    }
}

impl Hint for Deadline {
    fn key(&self) -> &String {
        &self.key
    }

    fn holds_for(&self, key: &Key) -> bool {
        Self::of(key).as_ref() == Some(self)
    }
}

/// The last authorized call that a key refused because it waits for its deletion.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RefusedCall {
    pub(crate) key: String,
    /// The deletion's time, which tells it from a cancelled one.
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

    fn holds_for(&self, key: &Key) -> bool {
        key.deletion.is_some_and(|it| it.at == self.deletion)
    }
}
