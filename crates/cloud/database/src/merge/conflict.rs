//! A *conflict* is a change that a merge could not decide. It is stored as a record until the
//! operator decides it.

use casemate_aws_wire::AccountId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rule::differing;
use crate::{Migration, Record, Schema};

pub(crate) const SCHEMA: Schema =
    Schema { component: "merge-conflicts", migrations: &[Migration::Tables(&[Conflict::TABLE])] };

/// The members of records that hold an encrypted secret. Their values are not shown to the
/// operator.
const SECRETS: [&str; 3] = ["secret", "password", "next_password"];

/// A conflict about one record.
#[derive(Clone, Serialize, Deserialize)]
pub struct Conflict {
    /// The conflict's id. A dry run shows the same id as the merge that follows it.
    pub id: String,
    /// The record's owner. It is empty for the provider's records.
    pub account: AccountId,
    /// The record's table.
    pub table: String,
    /// The record's id.
    pub record: String,
    /// Why the merge could not decide.
    pub reason: String,
    pub(super) scope: String,
    /// The record as the merge left it, or `null` if it does not exist.
    pub(super) kept: Value,
    /// The record that the operator can choose instead, with the lost history's values, or `null`.
    pub(super) lost: Value,
}

impl Record for Conflict {
    const TABLE: &'static str = "merge_conflicts";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

fn without_secrets(name: &str, value: &Value) -> Value {
    match value {
        Value::String(_) if SECRETS.contains(&name) => "(encrypted)".into(),
        Value::Object(members) => {
            members.iter().map(|(name, it)| (name, without_secrets(name, it))).collect()
        }
        other => other.clone(),
    }
}

impl Conflict {
    /// The members that differ, first as the merge kept them and then as the lost history has them.
    ///
    /// `null` stands for a record that does not exist. Returns `None` if there is no other value to
    /// choose.
    #[must_use]
    pub fn values(&self) -> Option<[Value; 2]> {
        let shown = |record: &Value| match record {
            Value::Null => Value::Null,
            _ => differing(&self.kept, &self.lost)
                .map(|it| (it, without_secrets(it, &record[it])))
                .collect(),
        };
        (self.kept != self.lost).then(|| [&self.kept, &self.lost].map(shown))
    }
}
