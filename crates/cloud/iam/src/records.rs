//! IAM's main database records: accounts, entities (users, groups, roles and managed policies) and
//! access keys.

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

/// The database scope in which all temporary credentials are listed. A long-term key is listed
/// under its owner instead.
pub(crate) const SESSIONS: &str = "sessions";

/// The prefix of the `owner` field in a federated user's credentials.
///
/// A front end of release 0.4.0 would ignore the session policies of such credentials. With the
/// prefix, it finds no owner for them and refuses them instead.
pub(crate) const FEDERATED_BY: &str = "federated-by:";

/// A tenant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Account {
    /// Twelve digits.
    pub id: AccountId,
    /// The operator's label.
    pub name: String,
    /// When the account was created.
    pub created: UnixMillis,
    /// Whether the account is active, suspended, closed or deleted.
    #[serde(default)]
    pub state: AccountState,
    /// The number of times that the account has been suspended or closed.
    #[serde(default)]
    pub(crate) suspensions: u32,
    /// When the account was last resumed.
    #[serde(default)]
    pub(crate) resumed: Option<UnixMillis>,
}

/// An account's place in its lifecycle. Only an active account can make calls, or have its
/// resources used by other accounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountState {
    /// In service.
    #[default]
    Active,
    /// The account's calls are refused until the operator resumes it.
    Suspended,
    /// Like `Suspended`, and the account will be deleted unless it is resumed before `delete_at`.
    Closed {
        /// The end of the waiting period.
        delete_at: UnixMillis,
    },
    /// The account's resources are being deleted.
    Deleting,
    /// Only this record remains, so that the id is never used again.
    Deleted,
}

impl Account {
    pub(crate) fn new(id: &AccountId, name: &str) -> Self {
        let id = id.clone();
        let name = name.into();
        let state = AccountState::Active;
        Self { id, name, created: UnixMillis::now(), state, suspensions: 0, resumed: None }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.state == AccountState::Active
    }

    /// Whether the scheduled deletions of the account's keys and backups must wait at the time
    /// `now`.
    ///
    /// The owner of a suspended account cannot cancel a deletion. So deletions wait during the
    /// suspension, and for a grace period after it.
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
    /// Returns the word for this kind in the names of API operations and members, as in
    /// `CreateUser`.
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

    /// Returns the record id of the entity with this name. The id is in lower case, because names
    /// are unique regardless of case.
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
    /// A random id such as `AIDA…`. An entity that reuses a name gets a new id, so that it does not
    /// inherit the credentials of the deleted entity.
    pub(crate) unique_id: String,
    pub(crate) created: UnixMillis,
    pub(crate) description: Option<String>,
    pub(crate) tags: Tags,
    /// The documents of the inline policies, by policy name.
    pub(crate) inline: BTreeMap<String, String>,
    /// The ARNs of the attached managed policies.
    pub(crate) attached: BTreeSet<String>,
    pub(crate) boundary: Option<String>,
    /// The unique ids of a user's groups.
    pub(crate) groups: BTreeSet<String>,
    pub(crate) trust_policy: Option<String>,
    /// The unique ids that the principals in `trust_policy` had when that policy was saved.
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
    /// Adds a version, and returns its id.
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

/// A long-term access key or, if `session` is set, temporary credentials.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AccessKey {
    pub(crate) id: String,
    pub(crate) account: AccountId,
    /// The unique id of a user or role, or the account id for the root user. For a federated user,
    /// the id has the prefix [`FEDERATED_BY`].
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
    /// Returns the encryption context of a key's secret. It binds the secret to the key's id,
    /// account and owner, so that the secret cannot be moved to another record.
    pub(crate) fn secret_context(id: &str, account: &AccountId, owner: &str) -> String {
        format!("access-key/{account}/{owner}/{id}")
    }

    /// Returns the id of the user, role or root user whose permissions the credentials use.
    pub(crate) fn principal_id(&self) -> &str {
        self.owner.strip_prefix(FEDERATED_BY).unwrap_or(&self.owner)
    }

    pub(crate) fn is_federated(&self) -> bool {
        self.owner.starts_with(FEDERATED_BY)
    }

    /// Deactivates the key and counts the deactivation. The count keeps the key's console sessions
    /// invalid even if the key is activated again.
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
