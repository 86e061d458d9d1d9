//! The reasons for denying a request, as events record them and as error messages word them.

use serde::Serialize;

use crate::limits::POLICY_STEPS;

/// The part that a policy plays in a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum PolicyType {
    /// Attached to the user, its groups or the role.
    Identity,
    /// A key policy, trust policy or backup's policy.
    Resource,
    /// Passed to STS for a session.
    Session,
    /// A permissions boundary.
    Boundary,
}

impl PolicyType {
    fn noun(self) -> &'static str {
        match self {
            Self::Identity => "identity-based policy",
            Self::Resource => "resource-based policy",
            Self::Session => "session policy",
            Self::Boundary => "permissions boundary",
        }
    }
}

/// Why access is denied. Events record it in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Denial {
    /// A Deny statement applies. Another account's policy and statement are not named.
    ExplicitDeny {
        /// The type of the policy.
        policy_type: PolicyType,
        /// A managed policy's ARN, or an inline policy's name and owner.
        #[serde(skip_serializing_if = "Option::is_none")]
        policy: Option<String>,
        /// The statement's `Sid`, or else `#` and its position.
        #[serde(skip_serializing_if = "Option::is_none")]
        statement: Option<String>,
    },
    /// No Allow statement applies.
    ImplicitDeny {
        /// The type of policy that would have to allow the request.
        policy_type: PolicyType,
    },
    /// The request's [`super::Budget`] ran out before every statement was evaluated.
    TooComplex,
}

impl Denial {
    /// The denial for a resource that does not exist or is not shared with the caller. The two
    /// cases look the same, so that the caller cannot tell them apart.
    pub const NOT_SHARED: Self = Self::ImplicitDeny { policy_type: PolicyType::Resource };

    /// Whether a KMS grant could change the decision.
    #[must_use]
    pub const fn yields_to_grant(&self) -> bool {
        matches!(
            self,
            Self::ImplicitDeny { policy_type: PolicyType::Resource | PolicyType::Identity }
        )
    }

    /// Words the reason as the end of an access-denied message.
    #[must_use]
    pub fn reason(&self, action: &str) -> String {
        match self {
            Self::ExplicitDeny { policy_type, policy, statement } => {
                let article = if *policy_type == PolicyType::Identity { "an" } else { "a" };
                let policy = policy.as_ref().map(|name| format!(": {name}")).unwrap_or_default();
                let statement = statement.as_ref().map(|sid| format!(" (statement {sid})"));
                let noun = policy_type.noun();
                let statement = statement.unwrap_or_default();
                format!("with an explicit deny in {article} {noun}{policy}{statement}")
            }
            Self::ImplicitDeny { policy_type } => {
                format!("because no {} allows the {action} action", policy_type.noun())
            }
            Self::TooComplex => {
                format!("because evaluating the policies takes more than {POLICY_STEPS} steps")
            }
        }
    }
}
