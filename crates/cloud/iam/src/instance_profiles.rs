//! The stored record of an instance profile. An installation has no EC2 instances that could use a
//! profile, but tools create one along with each role.

use casemate_aws_wire::{AccountId, Tags, UnixMillis, ids};
use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use crate::directory::Directory;
use crate::records::Entity;

pub(crate) const SCHEMA: Schema = Schema {
    component: "iam-instance-profiles",
    migrations: &[Migration::Tables(&[InstanceProfile::TABLE])],
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct InstanceProfile {
    pub(crate) account: AccountId,
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) unique_id: String,
    pub(crate) created: UnixMillis,
    pub(crate) tags: Tags,
    /// The role's unique id.
    pub(crate) role: Option<String>,
}

impl InstanceProfile {
    pub(crate) fn new(account: &AccountId, path: &str, name: &str) -> Self {
        Self {
            account: account.clone(),
            name: name.into(),
            path: path.into(),
            unique_id: ids::base32("AIPA", 17).to_ascii_uppercase(),
            created: UnixMillis::now(),
            tags: Tags::new(),
            role: None,
        }
    }

    pub(crate) fn arn(&self) -> String {
        format!("arn:aws:iam::{}:instance-profile{}{}", self.account, self.path, self.name)
    }

    pub(crate) fn has(&self, role: &Entity) -> bool {
        self.role.as_ref() == Some(&role.unique_id)
    }

    /// Returns the profile's role if it still exists. A merge of backup histories, or a front end
    /// of release 0.4.0, can delete a role that a profile still names.
    pub(crate) fn role_in<'a>(&self, directory: &'a Directory) -> Option<&'a Entity> {
        directory.by_unique_id(self.role.as_ref()?)
    }
}

impl Record for InstanceProfile {
    const TABLE: &'static str = "iam_instance_profiles";

    /// Names are unique regardless of case.
    fn id(&self) -> String {
        format!("{}/{}", self.account, self.name.to_ascii_lowercase())
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}
