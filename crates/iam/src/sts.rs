//! The STS API.

use std::pin::Pin;
use std::sync::Arc;

use casemate_aws_wire::{
    Arn, Error, Hidden, Member, Node, Path, Protocol, Result, Timestamp, ids, input, validate,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::input::{NoMembers, Tag, check_document, check_name, tag_map};
use crate::authentication::token_sha256;
use crate::directory::Directory;
use crate::federation::assume_role_with_web_identity;
use crate::limits::SESSION_POLICY_SIZE;
use crate::policy::{Access, Denial, Policy, PolicyKind, ResourcePolicy, same_key, tag_context};
use crate::records::{Entity, Kind};
use crate::{
    Call, CallerKind, Credentials, Effect, Iam, Operation, Reply, Service, ServiceInfo, Session,
};

const HOUR: i64 = 3600;

type Pending<'a> = Pin<Box<dyn Future<Output = Result<Value>> + Send + 'a>>;
type Handler = for<'a> fn(&'a Iam, &'a Call<'a>) -> Pending<'a>;

macro_rules! operations {
    ($($name:ident $effect:ident $handler:ident;)*) => {
        pub(crate) const OPERATIONS: &[Operation<Handler>] = &[$(Operation {
            name: stringify!($name),
            effect: Effect::$effect,
            handler: |iam, call| Box::pin(async move { $handler(iam, call, call.read()?).await }),
        }),*];
    };
}

operations! {
    AssumeRole                Prepare assume_role;
    AssumeRoleWithWebIdentity Prepare assume_role_with_web_identity;
    GetCallerIdentity         Read    get_caller_identity;
    GetSessionToken           Write   get_session_token;
}

input! {
    struct AssumeRole {
        role_arn: String,
        role_session_name: String,
        duration_seconds: Option<i64>,
        source_identity: Option<String>,
        policy: Option<String>,
        policy_arns: Option<Vec<PolicyArn>>,
        tags: Option<Vec<Tag>>,
        transitive_tag_keys: Option<Vec<String>>,
        external_id: Option<Hidden<String>>,
        serial_number: Option<String>,
    }
    struct GetSessionToken { duration_seconds: Option<i64>, serial_number: Option<String> }
}

#[derive(Serialize)]
pub(crate) struct PolicyArn {
    arn: String,
}

/// Unlike all other members, `arn` is not capitalized.
impl Member for PolicyArn {
    fn read(node: Node, path: &Path<'_>) -> Result<Self> {
        let Node::Map(mut members) = node else { return Err(path.mismatch(&node, "a structure")) };
        let arn = members.remove("arn").unwrap_or_default();
        Ok(Self { arn: String::read(arn, &Path::Field(path, "arn"))? })
    }
}

/// Serves the STS API.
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

    fn effect(&self, operation: &str) -> Option<Effect> {
        Operation::effect_of(OPERATIONS, operation)
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            let operation = Operation::find(OPERATIONS, call.operation)?;
            call.reply(&(operation.handler)(&self.0, call).await?)
        })
    }
}

fn refuse_mfa_device(serial_number: Option<&str>) -> Result<()> {
    serial_number.map_or(Ok(()), |_| Err(Error::access_denied("MFA devices are not supported.")))
}

fn get_caller_identity(
    _: &Iam,
    call: &Call<'_>,
    _: NoMembers,
) -> std::future::Ready<Result<Value>> {
    let caller = call.caller;
    let identity =
        json!({ "Account": caller.account, "Arn": caller.arn, "UserId": caller.user_id });
    std::future::ready(Ok(identity))
}

async fn assume_role(iam: &Iam, call: &Call<'_>, mut input: AssumeRole) -> Result<Value> {
    refuse_mfa_device(input.serial_number.as_deref())?;
    let session = requested_session(call, &mut input)?;
    let (arn, external_id) = (&input.role_arn, input.external_id.as_ref().map(|id| id.0.as_str()));
    validate::length("roleArn", arn.len(), 0..=2048)?;
    validate::length("externalId", external_id.map_or(0, str::len), 0..=1224)?;
    let account = Arn::parse(arn).map(|arn| arn.account).filter(|id| validate::is_account(id));
    let account = account.ok_or_else(|| Error::validation("RoleArn is not a role's ARN."))?;
    let directory = iam.directory(account).await?;
    let role = authorize(call, arn, external_id, directory.find(arn), &session)?;
    start_role_session(iam, call, (&directory, role), session, input.duration_seconds, json!({}))
        .await
}

/// Issues the credentials of a session that the trust policy has allowed, and adds them to `result`.
pub(crate) async fn start_role_session(
    iam: &Iam,
    call: &Call<'_>,
    (directory, role): (&Directory, &Entity),
    session: Session,
    seconds: Option<i64>,
    mut result: Value,
) -> Result<Value> {
    for policy in &session.policy_arns {
        let exists = directory.find(policy).is_some_and(|found| found.kind == Kind::Policy);
        validate::require("policyArns", exists, "name policies of the role's account")?;
    }
    let chained = call.caller.kind == CallerKind::AssumedRole;
    let longest = role.max_session_seconds.filter(|_| !chained).unwrap_or(HOUR);
    let seconds = validate::range("durationSeconds", seconds.unwrap_or(HOUR), 900..=longest)?;
    let (arn, id) = role.session_names(&session.name);
    result["AssumedRoleUser"] = json!({ "Arn": arn, "AssumedRoleId": id });
    result["SourceIdentity"] = json!(session.source_identity);
    issue(iam, call, Some(role), session, seconds, result).await
}

async fn get_session_token(iam: &Iam, call: &Call<'_>, input: GetSessionToken) -> Result<Value> {
    refuse_mfa_device(input.serial_number.as_deref())?;
    if call.caller.session.is_some() {
        return Err(Error::access_denied("Cannot call GetSessionToken with session credentials."));
    }
    let seconds = input.duration_seconds.unwrap_or(12 * HOUR);
    validate::range("durationSeconds", seconds, 900..=36 * HOUR)?;
    let seconds = if call.caller.kind == CallerKind::Root { seconds.min(HOUR) } else { seconds };
    issue(iam, call, None, Session::default(), seconds, json!({})).await
}

/// Without a role, the session is the caller's own.
async fn issue(
    iam: &Iam,
    call: &Call<'_>,
    role: Option<&Entity>,
    session: Session,
    seconds: i64,
    mut result: Value,
) -> Result<Value> {
    let (credentials, token) = (Credentials::with_prefix("ASIA"), ids::base32("", 64));
    let issued = call.origin.time.0;
    let expires = issued + seconds * 1000;
    let own = (&call.caller.account, &call.caller.user_id);
    let (account, owner) = role.map_or(own, |role| (&role.account, &role.unique_id));
    let key = iam.access_key(account, owner, &credentials).await?;
    let session = Session { token_sha256: token_sha256(&token), issued, expires, ..session };
    result["Credentials"] =
        json!({ "AccessKeyId": key.id, "Expiration": Timestamp(expires).iso8601() });
    let transaction = iam.put_session(call, key, session, role).await?;
    call.record_result(&result);
    call.commit(transaction).await?;
    if role.is_some() {
        iam.note_use(account, owner, issued, "sts", call.region);
    }
    result["Credentials"]["SecretAccessKey"] = credentials.expose_secret().into();
    result["Credentials"]["SessionToken"] = token.into();
    Ok(result)
}

/// The session that `AssumeRole` asks for, with what it inherits in a role chain.
fn requested_session(call: &Call<'_>, input: &mut AssumeRole) -> Result<Session> {
    let parent = call.caller.session.clone().unwrap_or_default();
    let mut session = Session {
        name: check_name("roleSessionName", &input.role_session_name, 2..=64)?.into(),
        tags: parent.transitive_tags.clone(),
        transitive_tags: parent.transitive_tags,
        source_identity: parent.source_identity,
        mfa: parent.mfa,
        ..Session::default()
    };
    if let Some(identity) = input.source_identity.as_deref() {
        check_name("sourceIdentity", identity, 2..=64)?;
        let kept = session.source_identity.get_or_insert_with(|| identity.into()) == identity;
        validate::require("sourceIdentity", kept, "not change in a role chain")?;
    }
    add_session_policies(&mut session, input.policy.as_deref(), input.policy_arns.take())?;
    let transitive = input.transitive_tag_keys.as_deref().unwrap_or_default();
    validate::length("transitiveTagKeys", transitive.len(), 0..=casemate_aws_wire::limits::TAGS)?;
    for (key, value) in tag_map(input.tags.as_deref().unwrap_or_default())? {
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

pub(crate) fn add_session_policies(
    session: &mut Session,
    policy: Option<&str>,
    arns: Option<Vec<PolicyArn>>,
) -> Result<()> {
    if let Some(document) = policy {
        session.policy = Some(check_document(document, PolicyKind::Identity, SESSION_POLICY_SIZE)?);
    }
    session.policy_arns.extend(arns.into_iter().flatten().map(|descriptor| descriptor.arn));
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
    arn: &str,
    external_id: Option<&str>,
    role: Option<&'a Entity>,
    session: &Session,
) -> Result<&'a Entity> {
    let Some(role @ Entity { trust_policy: Some(document), .. }) = role else {
        return Err(call.deny("sts:AssumeRole", arn, Denial::NOT_SHARED));
    };
    let trust = Policy::parse(document, PolicyKind::Trust).map_err(Error::internal)?;
    let context = |key: &str| match key {
        "sts:externalid" => Vec::from_iter(external_id.map(str::to_owned)),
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
