//! Keeps a role from trusting the other customers of a shared issuer.

use casemate_aws_wire::{Code, Error, Result, ids};
use casemate_oidc::{Issuers, claim_of_other_customer};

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
    let context = |key: &str| -> Vec<String> {
        let values = (access.context)(key);
        match identity.claim_of(key).filter(|claim| customer_claims.iter().any(|it| it == claim)) {
            Some(claim) => {
                values.iter().map(|it| claim_of_other_customer(claim, it, &other)).collect()
            }
            None => values,
        }
    };
    let decision = call.decide(&Access { context: &context, ..*access });
    if matches!(decision, Ok(()) | Err(Denial::TooComplex)) {
        let (action, requirement) = (access.action, requirement(&identity.provider.name));
        return Err(Error::access_denied(format!(
            "Not authorized to perform {action}: {requirement}"
        )));
    }
    Ok(())
}
