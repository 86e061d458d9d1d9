//! Keeps a role from trusting the other customers of a shared issuer.

use std::fmt;

use casemate_oidc::{CustomerRule, GOOGLE};
use serde_json::json;

use crate::policy::{ExternalTrust, Policy, Requirement};

/// The claims without which no token is accepted.
const ALWAYS_PRESENT: [&str; 2] = ["aud", "sub"];

/// An Allow for a shared issuer that does not fix the customer. It cannot be saved, and admits nobody.
pub struct OpenTrust {
    /// The statement's position, from 1.
    pub(super) statement: usize,
    issuer: String,
    /// A condition that would do.
    example: String,
}

impl OpenTrust {
    /// Finds all of them in a trust policy.
    pub fn find<'a>(
        policy: &Policy,
        rules: impl IntoIterator<Item = &'a CustomerRule>,
    ) -> Vec<Self> {
        let trusts = policy.external_trusts();
        let of_rule = |rule| trusts.iter().filter_map(move |trust| Self::of(trust, rule));
        rules.into_iter().flat_map(of_rule).collect()
    }

    fn of(trust: &ExternalTrust<'_>, rule: &CustomerRule) -> Option<Self> {
        let issuer = match trust.principal {
            GOOGLE => GOOGLE,
            arn => arn.split_once(":oidc-provider/")?.1,
        };
        if issuer.strip_suffix('/').unwrap_or(issuer) != rule.issuer {
            return None;
        }
        let prefix = format!("{}:", issuer.to_ascii_lowercase());
        let on_claims =
            || trust.requirements.iter().filter_map(|it| Some((it.key.strip_prefix(&prefix)?, it)));
        let fixes_customer = |(claim, requirement): (&str, &Requirement<'_>)| {
            (requirement.needs_key || ALWAYS_PRESENT.contains(&claim))
                && requirement.patterns.iter().all(|it| rule.is_met_by(claim, it))
        };
        if on_claims().any(fixes_customer) {
            return None;
        }
        let given = on_claims()
            .flat_map(|(claim, it)| it.patterns.iter().map(move |it| (claim, it.as_str())));
        let (claim, patterns) = rule.example(given);
        let pattern = if let [only] = &patterns[..] { json!(only) } else { json!(patterns) };
        let example = json!({ "StringLike": { format!("{issuer}:{claim}"): pattern } }).to_string();
        Some(Self { statement: trust.statement, issuer: issuer.into(), example })
    }

    /// Quotes nothing of the policy, so any caller may read it.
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
        write!(formatter, "{}, such as {}", self.reason(), self.example)
    }
}
