//! Keeps a role from trusting the other customers of a shared OIDC issuer.
//!
//! Anybody can get a valid token from a shared issuer, such as a public CI service. A trust policy
//! for such an issuer is safe only if it has a condition on a claim that identifies the customer.
//! The issuer's `CustomerRule` says which claims and patterns do so.

use std::fmt;

use casemate_oidc::{CustomerRule, GOOGLE};
use serde_json::json;

use crate::policy::{ExternalTrust, Policy, Requirement};

/// The claims without which no token is accepted.
const ALWAYS_PRESENT: [&str; 2] = ["aud", "sub"];
/// The claims that can have the same value for all subjects, so that a condition on them does not
/// narrow who is admitted.
const COMMON: [&str; 6] = ["amr", "aud", "azp", "exp", "iss", "oaud"];

/// If `trust` names a provider for `issuer`, returns the provider's name and the statement's
/// requirements on token claims, each with the claim's name. Returns `None` for any other
/// principal.
fn on_claims<'a>(
    trust: &'a ExternalTrust<'a>,
    issuer: &str,
) -> Option<(&'a str, Vec<(&'a str, &'a Requirement<'a>)>)> {
    let named = match trust.principal {
        GOOGLE => GOOGLE,
        arn => arn.split_once(":oidc-provider/")?.1,
    };
    let prefix = format!("{}:", named.to_ascii_lowercase());
    let claims =
        trust.requirements.iter().filter_map(|it| Some((it.key.strip_prefix(&prefix)?, it)));
    (named.strip_suffix('/').unwrap_or(named) == issuer).then(|| (named, claims.collect()))
}

/// Whether a token cannot avoid the requirement by leaving out the claim.
fn is_enforced((claim, requirement): (&str, &Requirement<'_>)) -> bool {
    requirement.needs_key || ALWAYS_PRESENT.contains(&claim)
}

/// Returns the positions of the Allow statements that admit every subject of `issuer`.
pub(crate) fn admitting_all(policy: &Policy, issuer: &str) -> Vec<usize> {
    let narrows = |&(claim, requirement): &(&str, &Requirement<'_>)| {
        is_enforced((claim, requirement))
            && !COMMON.contains(&claim)
            && requirement.patterns.iter().all(|it| !it.trim_matches(['*', '?']).is_empty())
    };
    let admits_all = |trust: &ExternalTrust<'_>| {
        on_claims(trust, issuer).is_some_and(|(_, claims)| !claims.iter().any(narrows))
    };
    policy
        .external_trusts()
        .iter()
        .filter(|it| admits_all(it))
        .map(|it| it.statement)
        .collect()
}

/// An Allow statement that trusts a shared OIDC issuer without restricting it to one customer. A
/// new policy with such a statement is refused. In a policy that is already stored, the statement
/// admits nobody.
pub struct OpenTrust {
    /// The statement's position, from 1.
    pub(super) statement: usize,
    issuer: String,
    /// An example of a condition that would restrict the statement, for the error message.
    example: String,
    /// A claim that the statement restricts but that the issuer's rule does not list. It may
    /// identify the customer, so the error message suggests asking the operator to add it.
    unlisted: Option<String>,
}

impl OpenTrust {
    /// Finds all statements of a trust policy that break one of `rules`.
    pub fn find<'a>(
        policy: &Policy,
        rules: impl IntoIterator<Item = &'a CustomerRule>,
    ) -> Vec<Self> {
        let trusts = policy.external_trusts();
        let of_rule = |rule| trusts.iter().filter_map(move |trust| Self::of(trust, rule));
        rules.into_iter().flat_map(of_rule).collect()
    }

    fn of(trust: &ExternalTrust<'_>, rule: &CustomerRule) -> Option<Self> {
        let (issuer, claims) = on_claims(trust, &rule.issuer)?;
        let on_claims = || claims.iter().copied();
        let enforced = || on_claims().filter(|it| is_enforced(*it));
        if enforced()
            .any(|(claim, required)| required.patterns.iter().all(|it| rule.is_met_by(claim, it)))
        {
            return None;
        }

        let unlisted = enforced().find(|(claim, required)| {
            !COMMON.contains(claim) && required.patterns.iter().all(|it| rule.could_list(claim, it))
        });
        let unlisted = unlisted.map(|(claim, _)| claim.into());

        let given = on_claims().flat_map(|(claim, required)| {
            required.patterns.iter().map(move |it| (claim, it.as_str()))
        });
        let (claim, patterns) = rule.example(given);
        let pattern = if let [only] = &patterns[..] { json!(only) } else { json!(patterns) };
        let example = json!({ "StringLike": { format!("{issuer}:{claim}"): pattern } }).to_string();
        Some(Self { statement: trust.statement, issuer: issuer.into(), example, unlisted })
    }

    /// Explains why the statement admits nobody. The text quotes no condition of the policy, so it
    /// can be shown to any caller.
    pub(super) fn reason(&self) -> String {
        let Self { statement, issuer, .. } = self;
        format!(
            "anybody can get a token from {issuer}, so statement {statement} of the trust policy \
             needs a condition that always requires the customer's whole name or id, without a wildcard in it"
        )
    }
}

impl fmt::Display for OpenTrust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}, such as {}", self.reason(), self.example)?;
        self.unlisted.iter().try_for_each(|claim| {
            write!(formatter, ". If the claim {claim:.128} names the customer, ask the operator to add it to `customer_claims`")
        })
    }
}
