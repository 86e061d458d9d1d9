//! [`Caller`] is an authenticated principal with its parsed policies. [`Session`] is the stored
//! description of temporary credentials.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Tags, Timestamp, UnixMillis, UnixSeconds};
use casemate_database::{Charge, Views, footprint, heap_bytes};
use serde::{Deserialize, Serialize};

use crate::WebIdentity;
use crate::byte_rate::ByteRate;
use crate::directory::{Directory, Entry};
use crate::policy::{Policy, time};
use crate::quotas::Overrides;
use crate::records::Entity;
use crate::stored_bytes::StorageLimit;
use crate::suspensions::Suspensions;

/// The type of a principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerKind {
    /// The account's root user.
    Root,
    /// An IAM user.
    User,
    /// A session of a role.
    AssumedRole,
    /// A session from `GetFederationToken`, which a user or the root user has obtained for somebody
    /// else.
    FederatedUser,
    /// The holder of an OIDC token, who can only ask for a role.
    WebIdentity,
}

/// What STS recorded when it issued temporary credentials.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Session {
    pub(crate) name: String,
    pub(crate) token_sha256: String,
    pub(crate) issued: UnixMillis,
    pub(crate) expires: UnixMillis,
    pub(crate) policy: Option<String>,
    pub(crate) policy_arns: Vec<String>,
    /// The unique ids of the policies in `policy_arns`. Empty in sessions issued by release 0.5.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) policy_ids: Vec<String>,
    pub(crate) tags: Tags,
    /// The tags that pass to the next session in a role chain.
    pub(crate) transitive_tags: Tags,
    pub(crate) source_identity: Option<String>,
    /// The condition keys that describe the OIDC token for which the session was issued. The keys
    /// are in lower case.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) web_identity_keys: BTreeMap<String, Vec<String>>,
    /// Set if the token's issuer reported a second factor, and is trusted to report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mfa: Option<Mfa>,
    /// The start of the role chain. Absent in sessions issued by release 0.4.0.
    #[serde(default)]
    pub(crate) source: Option<Source>,
    /// For each account in the role chain, the number of times that it had been suspended when the
    /// session began. The session ends when one of these numbers changes.
    #[serde(default)]
    pub(crate) suspensions: BTreeMap<AccountId, u32>,
}

impl Session {
    /// Whether the session was issued with this managed policy, rather than with a deleted policy
    /// of the same name.
    pub(crate) fn was_issued_with(&self, policy: &Entity) -> bool {
        if self.policy_ids.is_empty() {
            return policy.created <= self.issued;
        }
        self.policy_ids.contains(&policy.unique_id)
    }

    /// Returns the ARN and the user id that the session has as a federated user of `account`.
    pub(crate) fn federated_names(&self, account: &AccountId) -> (String, String) {
        let name = &self.name;
        (format!("arn:aws:sts::{account}:federated-user/{name}"), format!("{account}:{name}"))
    }
}

/// Records that the holder of a session authenticated with a second factor.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Mfa {
    /// The token's `auth_time`.
    pub(crate) authenticated: Option<UnixSeconds>,
}

impl Mfa {
    /// Returns the value of `aws:MultiFactorAuthAge`, in seconds, rounded up.
    ///
    /// If the time of the login is unknown, the age counts from 1970. Leaving the key out instead
    /// would let the caller escape a Deny on old logins.
    pub(crate) fn age(self) -> String {
        let now = (UnixMillis::now() + Duration::from_millis(999)).to_seconds();
        now.seconds_since(self.authenticated.unwrap_or(UnixSeconds::EPOCH)).max(0).to_string()
    }
}

/// The credentials at the start of a role chain: a long-term access key, or the session that was
/// issued for an OIDC token.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) access_key_id: String,
    /// The owner of the first credentials, in the form of [`crate::records::AccessKey`]'s `owner`.
    pub(crate) owner: String,
    /// The number of sessions between the first credentials and this session.
    pub(crate) steps: u32,
    /// Identifies who started the chain, for rate limits: the long-term key's id, or the token's
    /// provider, audience and subject.
    pub(crate) holder: String,
}

/// The cached records from which a caller was assembled, and the shared limiters that apply to its
/// calls.
#[derive(Clone, Default)]
pub struct Basis {
    /// The user or role, its groups and its managed policies.
    pub(crate) entries: Vec<Arc<Entry>>,
    pub(crate) suspensions: Arc<Suspensions>,
    pub(crate) quotas: Arc<Overrides>,
    /// `None` if no limit was configured, or if the caller did not authenticate with an access key.
    pub(crate) byte_rate: Option<Arc<ByteRate>>,
    pub(crate) storage: Option<Arc<StorageLimit>>,
    /// The cache of directories, through which an access review finds the account's other entities.
    pub(crate) directories: Weak<Views<Directory>>,
    /// See [`Caller::rate_key`].
    pub(crate) rate_key: String,
}

impl Basis {
    pub(crate) fn entities(&self) -> Vec<&Entity> {
        self.entries.iter().map(|entry| &entry.entity).collect()
    }
}

/// Who makes a call.
#[derive(Clone)]
pub struct Caller {
    /// The type of the principal.
    pub kind: CallerKind,
    /// The account id.
    pub account: AccountId,
    /// The ARN of the root user, user, role session or federated user.
    pub arn: String,
    /// Like `arn`, except that a role session has the ARN of its role, and a federated user has the
    /// ARN of the user who obtained the session.
    pub principal_arn: String,
    /// The value of `aws:userid`.
    pub user_id: String,
    /// For a federated user, the `user_id` of the user or root user who obtained the session.
    pub federated_by: Option<String>,
    /// The name of an IAM user.
    pub user_name: Option<String>,
    /// The id of the access key that signed the request.
    pub access_key_id: String,
    /// The access key's creation time and a count of its interruptions. The value changes when the
    /// key is deactivated, its account is suspended, or its id is reused for a new key. A console
    /// session ends when it changes.
    pub access_key_version: (UnixMillis, u32),
    /// The integrated service, such as `s3`, for which the operator registered the access key.
    pub via_service: Option<String>,
    /// The principal's and the session's tags.
    pub tags: Tags,
    /// Set for temporary credentials.
    pub session: Option<Session>,
    /// Set for the holder of an OIDC token.
    pub web_identity: Option<Arc<WebIdentity>>,
    /// The identity policies.
    pub policies: Vec<Arc<Policy>>,
    /// The session policies. If they are set, one of them must also allow the call.
    pub session_policies: Option<Vec<Arc<Policy>>>,
    /// The permissions boundary. If it is set, it must also allow the call.
    pub boundary: Option<Vec<Arc<Policy>>>,
    /// The cached records behind this caller. A write checks that they are still current.
    pub basis: Basis,
}

impl Caller {
    /// Returns the root user of an account, without any credentials.
    #[must_use]
    pub fn root(account: &AccountId) -> Self {
        let arn = format!("arn:aws:iam::{account}:root");
        Self {
            kind: CallerKind::Root,
            account: account.clone(),
            principal_arn: arn.clone(),
            arn,
            user_id: account.into(),
            federated_by: None,
            user_name: None,
            access_key_id: String::new(),
            access_key_version: (UnixMillis::EPOCH, 0),
            via_service: None,
            tags: Tags::new(),
            session: None,
            web_identity: None,
            policies: Vec::new(),
            session_policies: None,
            boundary: None,
            basis: Basis::default(),
        }
    }

    /// The unique id of the user or role that `principal_arn` names, or the account id.
    #[must_use]
    pub fn principal_id(&self) -> &str {
        // A role session's user id is its role's id, a colon and the session name.
        let own = || self.user_id.split(':').next().unwrap_or_default();
        self.federated_by.as_deref().unwrap_or_else(own)
    }

    /// The value of `aws:PrincipalArn`. It equals `principal_arn`, except that a federated user has
    /// its own ARN.
    #[must_use]
    pub fn aws_principal_arn(&self) -> &str {
        if self.kind == CallerKind::FederatedUser { &self.arn } else { &self.principal_arn }
    }

    /// Whether the caller has the root user's permissions, before session policies narrow them.
    pub(crate) fn has_root_permissions(&self) -> bool {
        self.kind == CallerKind::Root || self.federated_by.as_deref() == Some(&self.account)
    }

    /// Returns the key under which the caller's share of the account's rate limits is counted.
    ///
    /// Each long-term access key has its own share. All sessions of one role that come from the
    /// same access key or token subject have one share together, so that a caller gains nothing by
    /// asking for more sessions.
    pub(crate) fn rate_key(&self) -> &str {
        if self.basis.rate_key.is_empty() { &self.user_id } else { &self.basis.rate_key }
    }

    /// Returns the memory to charge for caching this caller. That includes its policies and the
    /// entities in its basis, because the caller keeps them alive after the directory has replaced
    /// them.
    pub(crate) fn charge(&self) -> Charge {
        const LISTS_BYTES: usize = 256;
        const ELEMENT_BYTES: usize = 16;

        let names = (&self.account, &self.arn, &self.principal_arn, &self.user_id);
        let more = (&self.federated_by, &self.user_name, &self.access_key_id, &self.via_service);
        // Formatted names can have twice the capacity that they need.
        let bytes = footprint::<Self>(&(&self.tags, &self.session))
            + 2 * heap_bytes(&(names, more, &self.basis.rate_key));
        let mut charge = Charge::new(&self.account, bytes + LISTS_BYTES);

        let limits = self.session_policies.iter().chain(&self.boundary).flatten();
        for policy in self.policies.iter().chain(limits) {
            charge = charge.sharing(policy, policy.footprint());
        }
        for entry in &self.basis.entries {
            charge = charge.sharing(entry, entry.bytes);
        }

        Charge { bytes: charge.bytes + charge.shared.len() * ELEMENT_BYTES, ..charge }
    }

    /// The value of a global condition key that describes the principal.
    pub(crate) fn condition_value(&self, key: &str) -> Option<String> {
        let session = self.session.as_ref();
        Some(match key {
            _ if self.kind == CallerKind::WebIdentity => return None,
            "aws:principalarn" => self.aws_principal_arn().into(),
            "aws:principalaccount" => self.account.to_string(),
            "aws:principaltype" => String::from(match self.kind {
                CallerKind::Root => "Account",
                CallerKind::User | CallerKind::WebIdentity => "User",
                CallerKind::AssumedRole => "AssumedRole",
                CallerKind::FederatedUser => "FederatedUser",
            }),
            "aws:principalisawsservice" => false.to_string(),
            "aws:userid" => self.user_id.clone(),
            "aws:username" => self.user_name.clone()?,
            "aws:viaawsservice" => self.via_service.is_some().to_string(),
            "aws:calledvia" | "aws:calledviafirst" | "aws:calledvialast" => {
                format!("{}.amazonaws.com", self.via_service.as_ref()?)
            }
            "aws:multifactorauthpresent" => session?.mfa.is_some().to_string(),
            "aws:multifactorauthage" => session?.mfa?.age(),
            time::EXACT_ISSUE_TIME => time::exact(Timestamp(session?.issued)),
            "aws:tokenissuetime" => Timestamp(session?.issued).iso8601(),
            "aws:sourceidentity" => session?.source_identity.clone()?,
            _ => return None,
        })
    }
}
