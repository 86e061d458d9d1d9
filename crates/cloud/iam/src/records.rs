//! What IAM stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Tags, UnixMillis, ids};
use casemate_database::{Encrypted, Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use crate::caller::Session;
use crate::limits::RESUMED_ACCOUNT_GRACE_DAYS;
use crate::policy::PrincipalIds;

pub(crate) const SCHEMA: Schema = Schema {
    component: "iam",
    migrations: &[Migration::Tables(&[Account::TABLE, Entity::TABLE, AccessKey::TABLE])],
};

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// The scope of all temporary credentials.
pub(crate) const SESSIONS: &str = "sessions";

/// Precedes the owner of a federated user's credentials. A front end of release 0.4.0 then finds no
/// owner and refuses them, where it would otherwise ignore their session policies.
pub(crate) const FEDERATED_BY: &str = "federated-by:";

/// A tenant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Account {
    /// Twelve digits.
    pub id: AccountId,
    /// The operator's label.
    pub name: String,
    /// When it was created.
    pub created: UnixMillis,
    /// Whether it may call.
    #[serde(default)]
    pub state: AccountState,
    /// How often it was suspended or closed.
    #[serde(default)]
    pub(crate) suspensions: u32,
    /// When it was last resumed.
    #[serde(default)]
    pub(crate) resumed: Option<UnixMillis>,
}

/// Only an active account can call, or have its resources used by others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountState {
    /// In service.
    #[default]
    Active,
    /// Shut out until it is resumed.
    Suspended,
    /// Shut out, and deleted unless it is resumed in time.
    Closed {
        /// The end of the waiting period.
        delete_at: UnixMillis,
    },
    /// Its resources are being deleted.
    Deleting,
    /// Only this record remains, so that the id is never used again.
    Deleted,
}

impl Account {
    pub(crate) fn new(id: &AccountId, name: &str) -> Self {
        let (id, name, state) = (id.clone(), name.into(), AccountState::Active);
        Self { id, name, created: UnixMillis::now(), state, suspensions: 0, resumed: None }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.state == AccountState::Active
    }

    /// Whether scheduled deletions of its keys and backups must wait at the time `now`. An owner
    /// who is shut out cannot cancel one, and needs time to do so afterwards.
    #[must_use]
    pub fn holds_deletions(&self, now: UnixMillis) -> bool {
        let grace = u32::from(RESUMED_ACCOUNT_GRACE_DAYS) * DAY;
        match self.state {
            AccountState::Active => self.resumed.is_some_and(|resumed| now < resumed + grace),
            AccountState::Suspended | AccountState::Closed { .. } => true,
            AccountState::Deleting | AccountState::Deleted => false,
        }
    }
}

impl Record for Account {
    const TABLE: &'static str = "accounts";

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    User,
    Group,
    Role,
    Policy,
}

impl Kind {
    /// As it appears in the names of operations and members.
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
            Self::Role => "Role",
            Self::Policy => "Policy",
        }
    }

    pub(crate) fn arn(self, account: &AccountId, path: &str, name: &str) -> String {
        format!("arn:aws:iam::{account}:{}{path}{name}", self.noun().to_ascii_lowercase())
    }

    /// The record id. Names are unique regardless of case.
    pub(crate) fn key(self, account: &AccountId, name: &str) -> String {
        format!("{account}/{}/{name}", self.noun()).to_ascii_lowercase()
    }
}

/// A user, group, role or managed policy.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entity {
    pub(crate) kind: Kind,
    pub(crate) account: AccountId,
    pub(crate) name: String,
    pub(crate) path: String,
    /// Differs when a name is used again, so that old credentials do not pass to the new owner.
    pub(crate) unique_id: String,
    pub(crate) created: UnixMillis,
    pub(crate) description: Option<String>,
    pub(crate) tags: Tags,
    /// Documents by policy name.
    pub(crate) inline: BTreeMap<String, String>,
    /// ARNs of managed policies.
    pub(crate) attached: BTreeSet<String>,
    pub(crate) boundary: Option<String>,
    /// The unique ids of a user's groups.
    pub(crate) groups: BTreeSet<String>,
    pub(crate) trust_policy: Option<String>,
    #[serde(default)]
    pub(crate) trusted_ids: PrincipalIds,
    pub(crate) max_session_seconds: Option<i64>,
    pub(crate) versions: Versions,
    /// The service principal of a service-linked role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linked_service: Option<String>,
}

/// The documents of a managed policy.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Versions {
    pub(crate) by_id: BTreeMap<String, Version>,
    pub(crate) default: String,
    issued: u64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) document: String,
    pub(crate) created: UnixMillis,
}

impl Versions {
    /// Returns the id of the new version.
    pub(crate) fn add(&mut self, document: String, created: UnixMillis) -> String {
        self.issued += 1;
        let id = format!("v{}", self.issued);
        self.by_id.insert(id.clone(), Version { document, created });
        id
    }
}

impl Entity {
    pub(crate) fn new(kind: Kind, account: &AccountId, path: &str, name: &str) -> Self {
        let prefix = match kind {
            Kind::User => "AIDA",
            Kind::Group => "AGPA",
            Kind::Role => "AROA",
            Kind::Policy => "ANPA",
        };
        Self {
            kind,
            account: account.clone(),
            name: name.into(),
            path: path.into(),
            unique_id: ids::base32(prefix, 17).to_ascii_uppercase(),
            created: UnixMillis::now(),
            description: None,
            tags: Tags::new(),
            inline: BTreeMap::new(),
            attached: BTreeSet::new(),
            boundary: None,
            groups: BTreeSet::new(),
            trust_policy: None,
            trusted_ids: PrincipalIds::default(),
            max_session_seconds: None,
            versions: Versions::default(),
            linked_service: None,
        }
    }

    pub(crate) fn arn(&self) -> String {
        self.kind.arn(&self.account, &self.path, &self.name)
    }

    /// The ARN and the user id of a session of this role.
    pub(crate) fn session_names(&self, session: &str) -> (String, String) {
        let arn = format!("arn:aws:sts::{}:assumed-role/{}/{session}", self.account, self.name);
        (arn, format!("{}:{session}", self.unique_id))
    }
}

impl Record for Entity {
    const TABLE: &'static str = "iam_entities";

    fn id(&self) -> String {
        self.kind.key(&self.account, &self.name)
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AccessKey {
    pub(crate) id: String,
    pub(crate) account: AccountId,
    /// The unique id of a user or role, or the account id for the root user. See [`FEDERATED_BY`].
    pub(crate) owner: String,
    pub(crate) secret: Encrypted,
    pub(crate) active: bool,
    #[serde(default)]
    pub(crate) deactivations: u32,
    pub(crate) created: UnixMillis,
    pub(crate) session: Option<Session>,
    pub(crate) via_service: Option<String>,
}

impl AccessKey {
    /// Binds the encrypted secret to its key and its owner.
    pub(crate) fn secret_context(id: &str, account: &AccountId, owner: &str) -> String {
        format!("access-key/{account}/{owner}/{id}")
    }

    /// The user, role or root user whose permissions the credentials draw on.
    pub(crate) fn principal_id(&self) -> &str {
        self.owner.strip_prefix(FEDERATED_BY).unwrap_or(&self.owner)
    }

    pub(crate) fn is_federated(&self) -> bool {
        self.owner.starts_with(FEDERATED_BY)
    }

    /// Its console sessions stay ended if it is activated again.
    pub(crate) fn deactivate(&mut self) {
        (self.active, self.deactivations) = (false, self.deactivations.wrapping_add(1));
    }
}

impl Record for AccessKey {
    const TABLE: &'static str = "access_keys";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        if self.session.is_some() { SESSIONS.into() } else { self.owner.clone() }
    }
}
