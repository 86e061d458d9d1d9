//! Parses the `Principal` element of a policy, and matches principals against a caller.

use casemate_aws_wire::{AccountId, Arn, validate};
use casemate_oidc::GOOGLE;

use super::PrincipalIds;
use super::syntax::Node;
use crate::caller::{Caller, CallerKind};

/// A principal that a resource policy or a grant names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// `*`
    Everyone,
    /// An account, by its id.
    Account(AccountId),
    /// A user, role or role session, by its ARN.
    Arn(String),
    /// A service or an identity provider.
    External(String),
}

/// How closely a principal names a caller, weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrincipalMatch {
    /// The principal is somebody else.
    #[default]
    None,
    /// The principal is the caller's account, whose identity policies then decide.
    Account,
    /// The principal is the caller's role, the user who obtained the caller's federated session, or
    /// everyone. Session policies and boundaries still apply.
    Role,
    /// The principal is this very user or session.
    Exact,
}

/// Whether the `Federated` principal `name` is the provider of the caller's token. The name
/// `accounts.google.com` also covers tokens that come through an account's own provider for Google.
fn is_provider_of(name: &str, caller: &Caller) -> bool {
    let issuer = caller.arn.split_once(":oidc-provider/").map(|(_, it)| it.trim_end_matches('/'));
    name == caller.arn || (name == GOOGLE && issuer == Some(GOOGLE))
}

impl Principal {
    /// Reads a value of `"AWS"`: `*`, an account id or an ARN.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Everyone);
        }
        if validate::is_account(text) {
            return Some(Self::Account(AccountId::new(text)));
        }

        let arn = Arn::parse(text).filter(|arn| {
            (arn.partition, arn.region) == ("aws", "")
                && validate::is_account(arn.account)
                && !text.contains(['*', '?'])
        })?;
        match (arn.service, arn.resource.split_once('/')) {
            ("iam", None) if arn.resource == "root" => {
                Some(Self::Account(AccountId::new(arn.account)))
            }
            ("iam", Some(("user" | "role", _)))
            | ("sts", Some(("assumed-role" | "federated-user", _))) => Some(Self::Arn(text.into())),
            _ => None,
        }
    }

    pub(super) fn parse_element(element: Node) -> Result<Vec<Self>, String> {
        if matches!(&element, Node::Text(text) if text == "*") {
            return Ok(vec![Self::Everyone]);
        }

        let mut principals = Vec::new();
        for (kind, values) in element.into_object("Principal")? {
            for value in values.into_texts("Principal")? {
                principals.push(match kind.as_str() {
                    "AWS" => {
                        Self::parse(&value).ok_or_else(|| format!("invalid principal {value}"))?
                    }
                    "Service" | "Federated" | "CanonicalUser" => Self::External(value),
                    _ => return Err(format!("{kind} is not a principal type")),
                });
            }
        }

        if principals.is_empty() {
            return Err("Principal must not be empty".into());
        }
        Ok(principals)
    }

    /// Returns how closely this principal names `caller`. `ids` are the unique ids that the policy
    /// or grant is bound to.
    #[must_use]
    pub fn matches(&self, caller: &Caller, ids: &PrincipalIds) -> PrincipalMatch {
        match self {
            Self::Everyone => PrincipalMatch::Role,
            _ if caller.kind == CallerKind::WebIdentity => match self {
                Self::External(provider) if is_provider_of(provider, caller) => {
                    PrincipalMatch::Exact
                }
                Self::External(provider) if provider == "*" => PrincipalMatch::Role,
                _ => PrincipalMatch::None,
            },
            Self::Account(account) if *account != caller.account => PrincipalMatch::None,
            Self::Account(_) if caller.kind == CallerKind::Root => PrincipalMatch::Exact,
            Self::Account(_) => PrincipalMatch::Account,
            Self::Arn(arn) if ids.is_bound_to_user(arn, caller) => PrincipalMatch::Exact,
            Self::Arn(arn) if ids.is_bound_to_issuer(arn, caller) => PrincipalMatch::Role,
            Self::Arn(arn) if !ids.admit(arn, caller) => PrincipalMatch::None,
            Self::Arn(arn) if *arn == caller.arn => PrincipalMatch::Exact,
            Self::Arn(arn) if *arn == caller.principal_arn => PrincipalMatch::Role,
            Self::Arn(_) | Self::External(_) => PrincipalMatch::None,
        }
    }
}
