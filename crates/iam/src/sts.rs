//! The STS API.

use std::sync::Arc;

use casemate_aws_wire::{
    Arn, Error, Params, Protocol, Result, Tags, Timestamp, add_tags, ids, validate,
};
use serde_json::{Value, json};

use crate::api::input::{check_document, check_name};
use crate::authentication::token_sha256;
use crate::directory::Directory;
use crate::limits::SESSION_POLICY_SIZE;
use crate::policy::{Access, Denial, Policy, PolicyKind, ResourcePolicy, same_key, tag_context};
use crate::records::{Entity, Kind};
use crate::{Call, CallerKind, Credentials, Iam, Reply, Service, ServiceInfo, Session};

const HOUR: i64 = 3600;

/// Serves `GetCallerIdentity`, `AssumeRole`, `AssumeRoleWithWebIdentity` and `GetSessionToken`.
pub struct Sts(pub Arc<Iam>);

impl Service for Sts {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "sts",
            protocol: Protocol::Query("https://sts.amazonaws.com/doc/2011-06-15/"),
            target: "",
            message_member: "Message",
            error_codes: &[],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            let (caller, params) = (call.caller, call.input.params()?);
            if params.get("SerialNumber").is_some() {
                return Err(Error::access_denied("MFA devices are not supported."));
            }
            call.reply(&match call.operation {
                "GetCallerIdentity" => {
                    json!({ "Account": caller.account, "Arn": caller.arn, "UserId": caller.user_id })
                }
                "AssumeRole" => self.assume_role(call, &params).await?,
                "AssumeRoleWithWebIdentity" => self.assume_role_with_web_identity(call, &params).await?,
                "GetSessionToken" => self.get_session_token(call, &params).await?,
                other => return Err(Error::unknown_operation(other)),
            })
        })
    }
}

impl Sts {
    async fn assume_role(&self, call: &Call<'_>, params: &Params) -> Result<Value> {
        let arn = params.required("RoleArn")?;
        call.record_parameters(&recorded_parameters(params));
        validate::length("roleArn", arn.len(), 0..=2048)?;
        validate::length("externalId", params.get("ExternalId").map_or(0, str::len), 0..=1224)?;
        let session = requested_session(call, params)?;
        let account = Arn::parse(arn).map(|arn| arn.account).filter(|id| validate::is_account(id));
        let account = account.ok_or_else(|| Error::validation("RoleArn is not a role's ARN."))?;
        let directory = self.0.directory(account).await?;
        let role = authorize(call, params, directory.find(arn), &session)?;
        self.start_role_session(call, params, &directory, role, session).await
    }

    /// Issues the credentials of a session that the trust policy has allowed.
    pub(crate) async fn start_role_session(
        &self,
        call: &Call<'_>,
        params: &Params,
        directory: &Directory,
        role: &Entity,
        session: Session,
    ) -> Result<Value> {
        for policy in &session.policy_arns {
            let exists = directory.find(policy).is_some_and(|found| found.kind == Kind::Policy);
            validate::require("policyArns", exists, "name policies of the role's account")?;
        }
        let chained = call.caller.kind == CallerKind::AssumedRole;
        let longest = role.max_session_seconds.filter(|_| !chained).unwrap_or(HOUR);
        let seconds = params.parsed("DurationSeconds")?.unwrap_or(HOUR);
        validate::range("durationSeconds", seconds, 900..=longest)?;
        let (arn, id) = role.session_names(&session.name);
        let source_identity = session.source_identity.clone();
        let credentials =
            self.issue(call, &role.account, &role.unique_id, session, seconds).await?;
        call.record_response(&json!({
            "assumedRoleUser": { "arn": arn, "assumedRoleId": id },
            "credentials": recorded_credentials(&credentials),
        }));
        Ok(json!({
            "AssumedRoleUser": { "Arn": arn, "AssumedRoleId": id },
            "Credentials": credentials,
            "SourceIdentity": source_identity,
        }))
    }

    async fn get_session_token(&self, call: &Call<'_>, params: &Params) -> Result<Value> {
        let caller = call.caller;
        if caller.session.is_some() {
            return Err(Error::access_denied(
                "Cannot call GetSessionToken with session credentials.",
            ));
        }
        let seconds = params.parsed("DurationSeconds")?.unwrap_or(12 * HOUR);
        validate::range("durationSeconds", seconds, 900..=36 * HOUR)?;
        let seconds = if caller.kind == CallerKind::Root { seconds.min(HOUR) } else { seconds };
        let credentials =
            self.issue(call, &caller.account, &caller.user_id, Session::default(), seconds).await?;
        call.record_response(&json!({ "credentials": recorded_credentials(&credentials) }));
        Ok(json!({ "Credentials": credentials }))
    }

    async fn issue(
        &self,
        call: &Call<'_>,
        account: &str,
        owner: &str,
        session: Session,
        seconds: i64,
    ) -> Result<Value> {
        let (credentials, token) = (Credentials::with_prefix("ASIA"), ids::base32("", 64));
        let issued = call.origin.time.0;
        let expires = issued + seconds * 1000;
        let mut key = self.0.access_key(account, owner, &credentials).await?;
        key.session =
            Some(Session { token_sha256: token_sha256(&token), issued, expires, ..session });
        self.0.store_session(&key).await?;
        Ok(json!({
            "AccessKeyId": key.id,
            "SecretAccessKey": credentials.expose_secret(),
            "SessionToken": token,
            "Expiration": Timestamp(expires).iso8601(),
        }))
    }
}

pub(crate) fn recorded_credentials(credentials: &Value) -> Value {
    json!({ "accessKeyId": credentials["AccessKeyId"], "expiration": credentials["Expiration"] })
}

/// The parameters of `AssumeRole` for its event, without `ExternalId`, which may open the role.
fn recorded_parameters(params: &Params) -> Value {
    let arn = |descriptor: &Params| json!({ "arn": descriptor.get("arn") });
    let tag = |tag: &Params| json!({ "key": tag.get("Key"), "value": tag.get("Value") });
    let mut recorded = json!({
        "roleArn": params.get("RoleArn"),
        "roleSessionName": params.get("RoleSessionName"),
        "durationSeconds": params.parsed::<i64>("DurationSeconds").unwrap_or_default(),
        "sourceIdentity": params.get("SourceIdentity"),
        "policy": params.get("Policy"),
        "policyArns": Vec::from_iter(params.structures("PolicyArns.member").iter().map(arn)),
        "tags": Vec::from_iter(params.structures("Tags.member").iter().map(tag)),
        "transitiveTagKeys": params.strings("TransitiveTagKeys.member"),
    });
    if let Some(members) = recorded.as_object_mut() {
        members.retain(|_, value| !value.is_null() && *value != json!([]));
    }
    recorded
}

/// The session that `AssumeRole` asks for, with what it inherits in a role chain.
fn requested_session(call: &Call<'_>, params: &Params) -> Result<Session> {
    let parent = call.caller.session.clone().unwrap_or_default();
    let mut session = Session {
        name: check_name("roleSessionName", params.required("RoleSessionName")?, 2..=64)?.into(),
        tags: parent.transitive_tags.clone(),
        transitive_tags: parent.transitive_tags,
        source_identity: parent.source_identity,
        ..Session::default()
    };
    if let Some(identity) = params.get("SourceIdentity") {
        check_name("sourceIdentity", identity, 2..=64)?;
        let kept = session.source_identity.get_or_insert_with(|| identity.into()) == identity;
        validate::require("sourceIdentity", kept, "not change in a role chain")?;
    }
    add_session_policies(&mut session, params)?;
    let transitive = params.strings("TransitiveTagKeys.member");
    validate::length("transitiveTagKeys", transitive.len(), 0..=casemate_aws_wire::limits::TAGS)?;
    for (key, value) in add_tags(Tags::new(), &params.tags("Tags.member")?)? {
        let unique = !session.tags.keys().any(|other| same_key(other, &key));
        validate::require("tags", unique, "not repeat a key or replace a transitive tag")?;
        if transitive.iter().any(|other| same_key(other, &key)) {
            session.transitive_tags.insert(key.clone(), value.clone());
        }
        session.tags.insert(key, value);
    }
    validate::length("tags", session.tags.len(), 0..=casemate_aws_wire::limits::TAGS)?;
    Ok(session)
}

pub(crate) fn add_session_policies(session: &mut Session, params: &Params) -> Result<()> {
    if let Some(document) = params.get("Policy") {
        session.policy = Some(check_document(document, PolicyKind::Identity, SESSION_POLICY_SIZE)?);
    }
    for descriptor in params.structures("PolicyArns.member") {
        session.policy_arns.push(descriptor.required("arn")?.into());
    }
    validate::length("policyArns", session.policy_arns.len(), 0..=10)
}

/// The condition keys that describe a role and the session that is asked for.
pub(crate) fn session_context(key: &str, role: &Entity, session: &Session) -> Vec<String> {
    match key {
        "sts:rolesessionname" => vec![session.name.clone()],
        "sts:sourceidentity" => Vec::from_iter(session.source_identity.clone()),
        "sts:transitivetagkeys" => session.transitive_tags.keys().cloned().collect(),
        _ => {
            let key = key.replacen("iam:resourcetag", "aws:resourcetag", 1);
            tag_context(&key, &role.tags, &session.tags)
        }
    }
}

/// A role that does not exist is denied like one that does not trust the caller.
fn authorize<'a>(
    call: &Call<'_>,
    params: &Params,
    role: Option<&'a Entity>,
    session: &Session,
) -> Result<&'a Entity> {
    let arn = params.required("RoleArn")?;
    let Some(role @ Entity { trust_policy: Some(document), .. }) = role else {
        return Err(call.deny("sts:AssumeRole", arn, Denial::NOT_SHARED));
    };
    let trust = Policy::parse(document, PolicyKind::Trust).map_err(Error::internal)?;
    let context = |key: &str| match key {
        "sts:externalid" => Vec::from_iter(params.get("ExternalId").map(str::to_owned)),
        _ => session_context(key, role, session),
    };
    let actions = [
        Some("sts:AssumeRole"),
        (!session.tags.is_empty()).then_some("sts:TagSession"),
        session.source_identity.is_some().then_some("sts:SetSourceIdentity"),
    ];
    let owner = Some(role.account.as_str());
    let policy = ResourcePolicy::Required(&trust, &role.trusted_ids);
    for action in actions.into_iter().flatten() {
        call.authorize(&Access { owner, policy, context: &context, ..Access::new(action, arn) })?;
    }
    Ok(role)
}
