//! Keeps a role from trusting the other customers of a shared issuer.

use std::collections::BTreeMap;

use casemate_aws_wire::{Code, Error, Result, ids};
use casemate_oidc::{Issuers, claims_of_other_customers};

use super::WebIdentity;
use crate::Call;
use crate::policy::{Access, Denial, Policy};

fn requirement(issuer: &str) -> String {
    format!(
        "anybody can get a token from {issuer}, so the trust policy needs a condition on \
         {issuer}:sub or another claim that identifies the customer, with no wildcard in the \
         customer's name."
    )
}

/// As at AWS, each Allow for a well-known issuer must test a customer claim before it is saved.
pub(crate) fn check_new_trust(issuers: &Issuers, policy: &Policy) -> Result<()> {
    for (arn, keys) in policy.trusted_externals() {
        let Some((_, name)) = arn.split_once(":oidc-provider/") else { continue };
        let issuer = issuers.find(&format!("https://{name}"));
        let Some(issuer) = issuer.filter(|it| it.shared && it.well_known) else { continue };
        let mut claims = keys.iter().filter_map(|key| key.strip_prefix(name)?.strip_prefix(':'));
        if !claims.any(|claim| issuer.identifies_customer(claim)) {
            let message = format!("The policy is malformed: {}", requirement(name));
            return Err(Error::new(Code::MalformedPolicyDocument, message));
        }
    }
    Ok(())
}

/// Fails if the policy would also allow the request of another customer who imitates this token.
pub(super) fn check_use(
    call: &Call<'_>,
    identity: &WebIdentity,
    access: &Access<'_>,
) -> Result<()> {
    let Some(customer_claims) = &identity.customer_claims else { return Ok(()) };
    let other = ids::uuid();
    let imitate = |claim: &str| -> Vec<Vec<String>> {
        let values = identity.claim_values(claim).unwrap_or_default();
        values.iter().map(|value| claims_of_other_customers(claim, value, &other)).collect()
    };
    let imitations: BTreeMap<_, _> =
        customer_claims.iter().map(|claim| (claim.as_str(), imitate(claim))).collect();
    let is_admitted = |customer: usize| {
        let context = |key: &str| -> Vec<String> {
            match identity.claim_of(key).and_then(|claim| imitations.get(claim)) {
                Some(values) => values.iter().map(|it| it[customer % it.len()].clone()).collect(),
                None => (access.context)(key),
            }
        };
        let decision = call.decide(&Access { context: &context, ..*access });
        matches!(decision, Ok(()) | Err(Denial::TooComplex))
    };
    let customers = imitations.values().flatten().map(Vec::len).max().unwrap_or(1);
    if (0..customers).any(is_admitted) {
        let (action, requirement) = (access.action, requirement(&identity.provider.name));
        return Err(Error::access_denied(format!(
            "Not authorized to perform {action}: {requirement}"
        )));
    }
    Ok(())
}
