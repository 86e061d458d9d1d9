//! Takes an unsigned request from its token to the gateway.
//!
//! Anybody can send one. So the database is asked only after the token's signature is verified,
//! and the account's rate limit is charged only after its trust policy has allowed the call.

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

/// An expired web identity token keeps its code, which differs from that of expired credentials.
fn translate(error: Error) -> Error {
    if error.code == Code::ExpiredTokenException {
        error
    } else {
        Protocol::Query("").translate(error)
    }
}

impl Iam {
    /// Sets the issuers that accounts may trust. Until then there are none.
    pub fn permit_issuers(&self, issuers: Issuers) {
        self.issuers.get_or_init(|| issuers);
    }

    /// The issuers that the operator has permitted.
    pub fn issuers(&self) -> &Issuers {
        self.issuers.get_or_init(Issuers::default)
    }
}

/// The way in for callers who have a token and no access key.
pub struct Federation {
    iam: Arc<Iam>,
    gateway: Arc<Gateway>,
    /// By client address.
    tokens: RateLimiter,
    /// By account, or by client address if the token was rejected.
    refusals: RateLimiter,
}

impl Federation {
    /// `gateway` must have the STS service.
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
            let (role, token) = (params.required("RoleArn")?, params.required("WebIdentityToken")?);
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

    /// Redeems a person's authorization code for the longest session that the role allows.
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
            .inspect_err(|it| self.record_rejection(origin, it))?;
        let identity = self.identify(role, &token, origin).await?;
        issuer
            .check(attempt, &identity.claims)
            .inspect_err(|it| self.record_rejection(origin, it))?;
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

    async fn call(
        &self,
        mut caller: Caller,
        input: Input<'_>,
        origin: &Origin<'_>,
    ) -> Result<Output> {
        caller.basis.quotas = self.iam.overrides().await?;
        let caller = &caller;
        let directory = self.iam.directory(&caller.account).await?;
        let trial = Call::new(OPERATION, REGION, caller, origin, input);
        let request = trial.read::<Request>();
        if let Err(error) = request.and_then(|it| authorize(&trial, &it, &directory).map(drop)) {
            self.record(&caller.account, &trial, &error);
            return Err(error);
        }
        self.gateway.call("sts", &Call::new(OPERATION, REGION, caller, origin, input)).await
    }

    /// For the operator alone: nothing yet connects the request to the account that it names.
    fn record_rejection(&self, origin: &Origin<'_>, error: &Error) {
        let (nobody, input) =
            (unknown_caller(&AccountId::default()), Input { protocol: Protocol::Json, body: &[] });
        let call = Call::new(OPERATION, REGION, &nobody, origin, input);
        self.record(&origin.source_ip.to_string(), &call, error);
    }

    fn record(&self, charged: &str, call: &Call<'_>, error: &Error) {
        if self.refusals.admit(charged).is_ok() {
            self.gateway.events().record("sts", call, Some(&translate(error.clone())));
        }
    }
}
