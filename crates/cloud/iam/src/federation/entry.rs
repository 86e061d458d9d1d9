//! The entry point for `AssumeRoleWithWebIdentity` and for signing in to the console through OIDC.
//! These requests carry a token instead of a SigV4 signature.
//!
//! Anybody can send such a request. So the database is queried only after the token's signature has
//! been verified, and the account's rate limit is charged only after the role's trust policy has
//! allowed the call.

use std::sync::Arc;

use casemate_aws_wire::{
    AccountId, Arn, Code, Error, Input, Output, Protocol, Region, Result, validate,
};
use casemate_oidc::{Attempt, CodeFlow, GOOGLE, Issuers};
use serde_json::{Value, json};

use super::assume::{Request, authorize};
use super::identity::{WebIdentity, unknown_caller};
use super::providers::Provider;
use crate::limits::{TOKEN_REFUSALS_RECORDED_PER_SECOND, TOKENS_PER_SECOND};
use crate::policy::{Policy, PolicyKind};
use crate::{Call, Caller, Gateway, Iam, Origin, RateLimiter};

const OPERATION: &str = "AssumeRoleWithWebIdentity";
const REGION: &Region = &Region::from_static("us-east-1");

/// Gives an error the code that STS clients expect. An expired token keeps `ExpiredTokenException`,
/// which the Query protocol would otherwise change to the code for expired credentials.
fn translate(error: Error) -> Error {
    if error.code == Code::ExpiredTokenException {
        error
    } else {
        Protocol::Query("").translate(error)
    }
}

impl Iam {
    /// Sets the OIDC issuers that accounts may trust. Call this before any use of
    /// [`Self::issuers`], which otherwise fixes an empty list.
    pub fn permit_issuers(&self, issuers: Issuers) {
        self.issuers.get_or_init(|| issuers);
    }

    /// The issuers that the operator has permitted.
    pub fn issuers(&self) -> &Issuers {
        self.issuers.get_or_init(Issuers::default)
    }
}

/// The entry point for callers who have an OIDC token and no access key.
pub struct Federation {
    iam: Arc<Iam>,
    gateway: Arc<Gateway>,
    /// Limits token verifications for each client address.
    tokens: RateLimiter,
    /// Limits the events recorded for refused requests: for each account, or for each client
    /// address if the token itself was rejected.
    refusals: RateLimiter,
}

impl Federation {
    /// Creates the entry point. The STS service must be registered with `gateway`.
    #[must_use]
    pub fn new(iam: Arc<Iam>, gateway: Arc<Gateway>) -> Self {
        let refusals = RateLimiter::new(TOKEN_REFUSALS_RECORDED_PER_SECOND);
        Self { iam, gateway, tokens: RateLimiter::new(TOKENS_PER_SECOND), refusals }
    }

    /// Whether a Query request is for [`Self::assume_role`].
    #[must_use]
    pub fn serves(input: Input<'_>) -> bool {
        input.params().is_ok_and(|params| params.get("Action") == Some(OPERATION))
    }

    /// Performs `AssumeRoleWithWebIdentity`. Errors have the codes that clients expect.
    pub async fn assume_role(&self, input: Input<'_>, origin: &Origin<'_>) -> Result<Output> {
        let result = async {
            self.gateway.check_health()?;
            let params = input.params()?;
            let role = params.required("RoleArn")?;
            let token = params.required("WebIdentityToken")?;
            let caller = self.identify(role, token, origin).await?.into_caller();
            self.call(caller, input, origin).await
        };
        result.await.map_err(translate)
    }

    /// The issuer through which people sign in to the console.
    #[must_use]
    pub fn console_issuer(&self) -> Option<&CodeFlow> {
        self.iam.issuers().console()
    }

    /// Completes a console sign-in. Exchanges the OIDC authorization `code` for a token, and
    /// assumes `role` with it for the longest session that the role allows.
    pub async fn sign_in(
        &self,
        role: &str,
        attempt: &Attempt,
        code: &str,
        origin: &Origin<'_>,
    ) -> Result<Arc<Caller>> {
        let issuer = self.console_issuer().ok_or_else(|| Error::unknown_operation(OPERATION))?;
        let token = issuer
            .redeem(attempt, code)
            .await
            .inspect_err(|error| self.record_rejection(origin, error))?;
        let identity = self.identify(role, &token, origin).await?;
        issuer
            .check(attempt, &identity.claims)
            .inspect_err(|error| self.record_rejection(origin, error))?;

        let directory = self.iam.directory(&identity.account).await?;
        let seconds = directory.find(role).and_then(|role| role.max_session_seconds);
        let body = json!({
            "RoleArn": role,
            "RoleSessionName": identity.personal_session_name()?,
            "DurationSeconds": seconds.unwrap_or(3600),
        });
        let body = body.to_string();
        let input = Input { protocol: Protocol::Json, body: body.as_bytes() };
        let output = self.call(identity.into_caller(), input, origin).await?;

        let issued: Value = serde_json::from_slice(&output).map_err(Error::internal)?;
        self.iam
            .resume(issued["Credentials"]["AccessKeyId"].as_str().unwrap_or_default(), origin)
            .await
    }

    /// Verifies `token`, and matches it with an OIDC provider of the account that owns `role`.
    async fn identify(&self, role: &str, token: &str, origin: &Origin<'_>) -> Result<WebIdentity> {
        self.tokens.admit(&origin.source_ip.to_string())?;
        let identity = async {
            validate::length("roleArn", role.len(), 20..=2048)?;
            let account =
                Arn::parse(role).map(|arn| arn.account).filter(|id| validate::is_account(id));
            let account =
                account.ok_or_else(|| Error::validation("RoleArn is not a role's ARN."))?;

            let (issuer, claims) = self.iam.issuers().verify(token, origin.time).await?;
            let provider = self
                .iam
                .database
                .get(&Provider::key(&AccountId::new(account), &issuer.name))
                .await?;

            let trust = if issuer.name == GOOGLE {
                self.trust_policy(&AccountId::new(account), role).await?
            } else {
                None
            };
            WebIdentity::new((account, provider, trust.as_ref()), claims, issuer, origin.time)
        };
        identity.await.inspect_err(|error| self.record_rejection(origin, error))
    }

    async fn trust_policy(&self, account: &AccountId, role: &str) -> Result<Option<Policy>> {
        let directory = self.iam.directory(account).await?;
        let document = directory.find(role).and_then(|role| role.trust_policy.as_ref());
        document
            .map(|it| Policy::parse(it, PolicyKind::Trust).map_err(Error::internal))
            .transpose()
    }

    /// Performs `AssumeRoleWithWebIdentity` for a verified token.
    async fn call(
        &self,
        mut caller: Caller,
        input: Input<'_>,
        origin: &Origin<'_>,
    ) -> Result<Output> {
        caller.basis.quotas = self.iam.overrides().await?;
        let caller = &caller;
        let directory = self.iam.directory(&caller.account).await?;

        // Check the trust policy before entering the gateway, so that refused callers do not use up
        // the account's rate limit.
        let trial = Call::new(OPERATION, REGION, caller, origin, input);
        let request = trial.read::<Request>();
        if let Err(error) = request.and_then(|it| authorize(&trial, &it, &directory).map(drop)) {
            self.record(&caller.account, &trial, &error);
            return Err(error);
        }

        self.gateway.call("sts", &Call::new(OPERATION, REGION, caller, origin, input)).await
    }

    /// Records a rejected token in an event that only the operator sees. Nothing proves yet that
    /// the request has anything to do with the account that it names.
    fn record_rejection(&self, origin: &Origin<'_>, error: &Error) {
        let nobody = unknown_caller(&AccountId::default());
        let input = Input { protocol: Protocol::Json, body: &[] };
        let call = Call::new(OPERATION, REGION, &nobody, origin, input);
        self.record(&origin.source_ip.to_string(), &call, error);
    }

    fn record(&self, charged: &str, call: &Call<'_>, error: &Error) {
        if self.refusals.admit(charged).is_ok() {
            self.gateway.events().record("sts", call, Some(&translate(error.clone())));
        }
    }
}
