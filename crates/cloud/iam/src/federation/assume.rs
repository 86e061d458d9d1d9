//! `AssumeRoleWithWebIdentity`, for a caller whose token has been verified.

use std::sync::OnceLock;

use casemate_aws_wire::{Error, Result, members};
use serde::Serialize;
use serde_json::{Value, json};

use super::{OpenTrust, WebIdentity};
use crate::caller::Mfa;
use crate::directory::Directory;
use crate::policy::{Access, Denial, Policy, PolicyKind, ResourcePolicy};
use crate::records::Entity;
use crate::sts::{
    PolicyArn, Terms, TokenSize, add_session_policies, session_context, start_role_session,
};
use crate::{Call, Iam, Session};

const ACTION: &str = "sts:AssumeRoleWithWebIdentity";

/// The parameters of `AssumeRoleWithWebIdentity`. The token is left out, because `entry` has
/// already verified it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Request {
    role_arn: String,
    role_session_name: Option<String>,
    duration_seconds: Option<i64>,
    policy: Option<String>,
    policy_arns: Option<Vec<PolicyArn>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    minimum_session_token_size: TokenSize,
}

members!(Request {
    role_arn,
    role_session_name,
    duration_seconds,
    policy,
    policy_arns,
    minimum_session_token_size
});

fn identity<'a>(call: &Call<'a>) -> Result<&'a WebIdentity> {
    call.caller.web_identity.as_deref().ok_or_else(|| not_authorized(ACTION))
}

/// Returns a denial that gives no reason. The caller may be anybody, so only the role's account
/// learns the reason, from the event.
fn not_authorized(action: &str) -> Error {
    Error::access_denied(format!("Not authorized to perform {action}"))
}

/// Checks the request against the role's trust policy. Returns the role and the requested session
/// if the policy allows them.
pub(super) fn authorize<'a>(
    call: &Call<'_>,
    request: &Request,
    directory: &'a Directory,
) -> Result<(&'a Entity, Session)> {
    let identity = identity(call)?;
    let arn = &request.role_arn;
    let mut recorded = json!({ "roleArn": arn });
    call.record_parameters(&recorded);

    let named_by_issuer = identity.names_role(arn)?;
    let session = identity.session(request.role_session_name.as_deref())?;
    recorded["roleSessionName"] = json!(session.name);
    recorded["durationSeconds"] = json!(request.duration_seconds);
    recorded["principalTags"] = json!(session.tags);
    call.record_parameters(&recorded);

    let Some(role @ Entity { trust_policy: Some(document), .. }) = directory.find(arn) else {
        return Err(Error {
            message: not_authorized(ACTION).message,
            ..call.deny(ACTION, arn, Denial::NOT_SHARED)
        });
    };
    let trust = Policy::parse(document, PolicyKind::Trust).map_err(Error::internal)?;

    // Set if the policy tests a claim that the token has in several spellings with different
    // values.
    let ambiguous = OnceLock::new();
    let context = |key: &str| match (identity.claim_of(key), key) {
        (Some(claim), _) => identity.claim_values(claim).unwrap_or_else(|| {
            ambiguous.get_or_init(|| claim.to_owned());
            Vec::new()
        }),
        (None, "aws:federatedprovider") => vec![identity.provider.clone()],
        (None, "aws:multifactorauthpresent") => vec![identity.mfa.is_some().to_string()],
        (None, "aws:multifactorauthage") => Vec::from_iter(identity.mfa.map(Mfa::age)),
        (None, "sts:roleauthorizedbyidp") => vec![named_by_issuer.to_string()],
        (None, _) => session_context(key, role, &session),
    };

    let actions = [
        Some(ACTION),
        (!session.tags.is_empty()).then_some("sts:TagSession"),
        session.source_identity.is_some().then_some("sts:SetSourceIdentity"),
    ];
    let first_refused = |trust: &Policy| {
        let policy = ResourcePolicy::Required(trust, &role.trusted_ids);
        let access = |action| Access { policy, context: &context, ..Access::new(action, arn) };
        actions.into_iter().flatten().find(|action| call.authorize(&access(action)).is_err())
    };

    if let Some(action) = first_refused(&trust) {
        return Err(not_authorized(action));
    }

    // A statement that trusts all customers of a shared issuer admits nobody, so evaluate the
    // policy again without such statements. This comes second, so that only a caller whom the
    // policy as written would admit learns the reason.
    let open = OpenTrust::find(&trust, &identity.customer_rule);
    if let Some(first) = open.first()
        && let Some(action) =
            first_refused(&trust.without(|at| open.iter().any(|it| it.statement == at)))
    {
        return Err(not_authorized(&format!("{action}: {}.", first.reason())));
    }

    if let Some(claim) = ambiguous.get() {
        return Err(Error::access_denied(format!(
            "Not authorized to perform {ACTION}: the token spells the claim {claim} in several \
             ways, with different values."
        )));
    }
    Ok((role, session))
}

pub(crate) async fn assume_role_with_web_identity(
    iam: &Iam,
    call: &Call<'_>,
    request: Request,
) -> Result<Value> {
    let directory = iam.directory(&call.caller.account).await?;
    let (role, mut session) = authorize(call, &request, &directory)?;
    add_session_policies(&mut session, request.policy.as_deref(), request.policy_arns)?;

    let identity = identity(call)?;
    let result = json!({
        "SubjectFromWebIdentityToken": identity.claims.subject(),
        "Provider": identity.provider,
        "Audience": identity.audience(),
    });
    let terms =
        Terms { seconds: request.duration_seconds, token_size: request.minimum_session_token_size };
    start_role_session(iam, call, (&directory, role), session, terms, result).await
}
