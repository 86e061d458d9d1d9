//! The STS API, which issues temporary credentials. `AssumeRoleWithWebIdentity` is listed in the
//! table here, and implemented in `federation`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{
    AccountId, Arn, Code, Error, Hidden, Member, Node, Number, Path, Protocol, Result, Tags, Text,
    Timestamp, ids, input, validate,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::input::{
    NoMembers, Tag, check_document, check_name, document_size, requested_tags, tag_keys,
};
use crate::authentication::token_sha256;
use crate::directory::Directory;
use crate::federation::assume_role_with_web_identity;
use crate::limits::SESSION_POLICY_SIZE;
use crate::policy::{Access, Denial, Policy, PolicyKind, ResourcePolicy, same_key, tag_context};
use crate::records::{Entity, FEDERATED_BY, Kind};
use crate::{
    Call, CallerKind, Credentials, Effect, Iam, Operation, Reply, Service, ServiceInfo, Session,
};

const HOUR: i64 = 3600;
pub(crate) const SOURCE_IDENTITY_LENGTH: usize = 256;
const TOKEN_BYTES_MAX: i64 = 4096;

pub(crate) type TokenSize = Option<Number<0, TOKEN_BYTES_MAX>>;
type UserDuration = Option<Number<900, { 36 * HOUR }>>;

/// The lifetime and the minimum token size that a request asks for.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) seconds: Option<i64>,
    pub(crate) token_size: TokenSize,
}

/// The principal whose permissions a new session gets.
#[derive(Clone, Copy)]
enum Owner<'a> {
    Caller,
    /// The caller, limited to what the session policies allow.
    FederatedUser,
    Role(&'a Entity),
}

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
    GetFederationToken        Write   get_federation_token;
    GetSessionToken           Write   get_session_token;
}

input! {
    struct AssumeRole {
        role_arn: Text<20, 2048>,
        role_session_name: String,
        duration_seconds: Option<Number<900, { 12 * HOUR }>>,
        source_identity: Option<String>,
        policy: Option<String>,
        policy_arns: Option<Vec<PolicyArn>>,
        tags: Option<Vec<Tag>>,
        transitive_tag_keys: Option<Vec<String>>,
        external_id: Option<Hidden<String>>,
        serial_number: Option<Text<9, 256>>,
        token_code: Option<Hidden<String>>,
        provided_contexts: Option<Hidden<Vec<NoMembers>>>,
        minimum_session_token_size: TokenSize,
    }
    struct GetFederationToken {
        name: String,
        duration_seconds: UserDuration,
        policy: Option<String>,
        policy_arns: Option<Vec<PolicyArn>>,
        tags: Option<Vec<Tag>>,
        minimum_session_token_size: TokenSize,
    }
    struct GetSessionToken {
        duration_seconds: UserDuration,
        serial_number: Option<Text<9, 256>>,
        token_code: Option<Hidden<String>>,
        minimum_session_token_size: TokenSize,
    }
}

#[derive(Serialize)]
pub(crate) struct PolicyArn {
    arn: String,
}

/// Implemented by hand because AWS spells `arn` in lower case on the wire, unlike all other
/// members.
impl Member for PolicyArn {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let Node::Map(mut members) = node else { return Err(path.mismatch(&node, "a structure")) };
        let arn = members.remove("arn").unwrap_or_default();
        Ok(Self { arn: String::read(arn, &Path::Field(path, "arn"))? })
    }

    fn check(&self, path: &Path<'_>) -> Result<()> {
        validate::length(Path::Field(path, "arn"), self.arn.len(), 20..=2048)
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

/// Validates the MFA parameters, and then refuses any request that names an MFA device.
fn refuse_mfa_device(serial_number: Option<&str>, code: Option<&Hidden<String>>) -> Result<()> {
    if let Some(Hidden(code)) = code {
        validate::length("tokenCode", code.len(), 6..=6)?;
        validate::pattern("tokenCode", code.bytes().all(|it| it.is_ascii_digit()), r"[\d]*")?;
    }
    if let Some(serial_number) = serial_number {
        check_identifier("serialNumber", serial_number)?;
    }
    serial_number.map_or(Ok(()), |_| Err(Error::access_denied("MFA devices are not supported.")))
}

fn check_identifier(member: &str, text: &str) -> Result<()> {
    let valid = text.chars().all(|it| it.is_ascii_alphanumeric() || "_+=,.@:/-".contains(it));
    validate::pattern(member, valid, r"[\w+=,.@:\/-]*")
}

fn invalid_value(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidParameterValue, message)
}

fn require_long_term_key(call: &Call<'_>) -> Result<()> {
    let message = || format!("Cannot call {} with session credentials.", call.operation);
    call.caller.session.as_ref().map_or(Ok(()), |_| Err(Error::access_denied(message())))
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
    refuse_mfa_device(input.serial_number.as_deref(), input.token_code.as_ref())?;
    if call.caller.kind == CallerKind::FederatedUser {
        return Err(Error::access_denied(
            "Credentials from GetFederationToken cannot assume a role.",
        ));
    }
    if input.provided_contexts.as_ref().is_some_and(|it| !it.0.is_empty()) {
        return Err(Error::validation("ProvidedContexts is not supported."));
    }

    let session = requested_session(call, &mut input)?;
    let arn = &*input.role_arn;
    let external_id = input.external_id.as_ref().map(|id| id.0.as_str());
    if let Some(id) = external_id {
        validate::length("externalId", id.len(), 2..=1224)?;
        check_identifier("externalId", id)?;
    }

    let account = Arn::parse(arn).map(|arn| arn.account).filter(|id| validate::is_account(id));
    let account = account.ok_or_else(|| Error::validation(format!("{arn} is invalid")))?;

    let directory = iam.directory(&AccountId::new(account)).await?;
    let role = authorize(call, arn, external_id, directory.find(arn), &session)?;

    let seconds = input.duration_seconds.map(|it| it.0);
    let terms = Terms { seconds, token_size: input.minimum_session_token_size };
    start_role_session(iam, call, (&directory, role), session, terms, json!({})).await
}

/// Issues the credentials for a role session that the trust policy has already allowed, and adds
/// them to `result`.
pub(crate) async fn start_role_session(
    iam: &Iam,
    call: &Call<'_>,
    (directory, role): (&Directory, &Entity),
    mut session: Session,
    terms: Terms,
    mut result: Value,
) -> Result<Value> {
    bind_session_policies(directory, &mut session)?;

    let chained = call.caller.kind == CallerKind::AssumedRole;
    let seconds = role_seconds(terms.seconds, role.max_session_seconds, chained)?;

    let (arn, id) = role.session_names(&session.name);
    result["AssumedRoleUser"] = json!({ "Arn": arn, "AssumedRoleId": id });
    result["SourceIdentity"] = json!(session.source_identity);
    issue(iam, call, Owner::Role(role), session, (seconds, terms.token_size), result).await
}

/// Checks the duration of a role session. Sign-in tools recognize these two messages of AWS, and
/// then ask again for less.
fn role_seconds(requested: Option<i64>, longest: Option<i64>, is_chained: bool) -> Result<i64> {
    let seconds = validate::range("durationSeconds", requested.unwrap_or(HOUR), 900..=12 * HOUR)?;
    let limit = if is_chained && seconds > HOUR {
        "the 1 hour session limit for roles assumed by role chaining"
    } else if seconds > longest.unwrap_or(HOUR) {
        "the MaxSessionDuration set for this role"
    } else {
        return Ok(seconds);
    };
    Err(Error::validation(format!("The requested DurationSeconds exceeds {limit}.")))
}

async fn get_session_token(iam: &Iam, call: &Call<'_>, input: GetSessionToken) -> Result<Value> {
    refuse_mfa_device(input.serial_number.as_deref(), input.token_code.as_ref())?;
    require_long_term_key(call)?;
    let terms = (user_seconds(call, input.duration_seconds), input.minimum_session_token_size);
    issue(iam, call, Owner::Caller, Session::default(), terms, json!({})).await
}

async fn get_federation_token(
    iam: &Iam,
    call: &Call<'_>,
    input: GetFederationToken,
) -> Result<Value> {
    let name = check_name("name", &input.name, 2..=32)?.into();
    let mut session = Session { name, tags: session_tags(input.tags)?, ..Session::default() };
    add_session_policies(&mut session, input.policy.as_deref(), input.policy_arns)?;
    require_long_term_key(call)?;

    let (arn, id) = session.federated_names(&call.caller.account);
    let context = &session.tags;
    let none = Tags::new();
    let context = |key: &str| tag_context(key, &none, context);
    let tagging = (!session.tags.is_empty()).then_some("sts:TagSession");
    for action in ["sts:GetFederationToken"].into_iter().chain(tagging) {
        call.authorize(&Access { context: &context, ..Access::new(action, &arn) })?;
    }

    bind_session_policies(&*iam.directory(&call.caller.account).await?, &mut session)?;
    let terms = (user_seconds(call, input.duration_seconds), input.minimum_session_token_size);
    let result = json!({ "FederatedUser": { "Arn": arn, "FederatedUserId": id } });
    issue(iam, call, Owner::FederatedUser, session, terms, result).await
}

/// Returns the lifetime in seconds of a session from `GetSessionToken` or `GetFederationToken`. The
/// root user gets at most an hour.
fn user_seconds(call: &Call<'_>, requested: UserDuration) -> i64 {
    let seconds = requested.map_or(12 * HOUR, |it| it.0);
    if call.caller.kind == CallerKind::Root { seconds.min(HOUR) } else { seconds }
}

/// Stores the unique ids of the session's managed policies, so that a later policy with the same
/// name cannot take their place. Fails if a policy does not exist.
fn bind_session_policies(directory: &Directory, session: &mut Session) -> Result<()> {
    let named = session.policy_arns.iter().filter_map(|arn| directory.find(arn));
    let policies = named.filter(|it| it.kind == Kind::Policy);
    session.policy_ids = policies.map(|it| it.unique_id.clone()).collect();
    let all_exist = session.policy_ids.len() == session.policy_arns.len();
    validate::require("policyArns", all_exist, "name policies of the session's account")
}

/// Generates a session's credentials, stores them, and adds them to `result`.
async fn issue(
    iam: &Iam,
    call: &Call<'_>,
    owner: Owner<'_>,
    session: Session,
    (seconds, token_size): (i64, TokenSize),
    mut result: Value,
) -> Result<Value> {
    let token_bytes = token_size.map_or(0, |it| it.0).max(64);
    let token = ids::base32("", usize::try_from(token_bytes).map_err(Error::internal)?);
    let percent = (100 * token_bytes + TOKEN_BYTES_MAX - 1) / TOKEN_BYTES_MAX;
    (result["SessionTokenSize"], result["SessionTokenUtilization"]) =
        (token_bytes.into(), percent.into());

    let has_policies = session.policy.is_some() || !session.policy_arns.is_empty();
    if has_policies || !session.tags.is_empty() || matches!(owner, Owner::FederatedUser) {
        result["PackedPolicySize"] = percent.into();
    }

    let issued = call.origin.time.0;
    let expires = issued + Duration::from_secs(seconds.unsigned_abs());
    let caller = call.caller;
    let credentials = Credentials::with_prefix("ASIA");
    let (account, owner, role) = match owner {
        Owner::Caller => (&caller.account, caller.user_id.clone(), None),
        Owner::FederatedUser => {
            (&caller.account, format!("{FEDERATED_BY}{}", caller.user_id), None)
        }
        Owner::Role(role) => (&role.account, role.unique_id.clone(), Some(role)),
    };

    let key = iam.access_key(account, &owner, &credentials).await?;
    let session = Session { token_sha256: token_sha256(&token), issued, expires, ..session };
    result["Credentials"] =
        json!({ "AccessKeyId": key.id, "Expiration": Timestamp(expires).iso8601() });

    let transaction = iam.put_session(call, key, session, role).await?;
    call.record_result(&result);
    call.commit(transaction).await?;
    if role.is_some() {
        iam.note_use(account, &owner, issued, "sts", call.region);
    }

    // The secrets are added only now, after the event has recorded the result.
    result["Credentials"]["SecretAccessKey"] = credentials.expose_secret().into();
    result["Credentials"]["SessionToken"] = token.into();
    Ok(result)
}

/// Builds the session that `AssumeRole` asks for. In a role chain, it inherits the transitive tags,
/// source identity and MFA state of the caller's session.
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
        check_name("sourceIdentity", identity, 2..=SOURCE_IDENTITY_LENGTH)?;
        let kept = session.source_identity.get_or_insert_with(|| identity.into()) == identity;
        validate::require("sourceIdentity", kept, "not change in a role chain")?;
    }

    add_session_policies(&mut session, input.policy.as_deref(), input.policy_arns.take())?;

    let transitive =
        tag_keys("transitiveTagKeys", input.transitive_tag_keys.take().unwrap_or_default())?;
    let tags = session_tags(input.tags.take())?;
    let has = |tags: &Tags, key: &str| tags.keys().any(|other| same_key(other, key));
    if transitive.iter().any(|key| !has(&tags, key) && !has(&session.tags, key)) {
        return Err(invalid_value(
            "The specified transitive tag key must be included in the requested tags.",
        ));
    }

    for (key, value) in tags {
        if has(&session.tags, &key) {
            return Err(invalid_value(format!(
                "The tag {key} conflicts with a transitive tag key from the calling session."
            )));
        }
        if transitive.iter().any(|other| same_key(other, &key)) {
            session.transitive_tags.insert(key.clone(), value.clone());
        }
        session.tags.insert(key, value);
    }

    validate::length("tags", session.tags.len(), 0..=casemate_aws_wire::limits::TAGS)?;
    Ok(session)
}

/// Validates session tags as IAM validates tags, but reports errors with STS's code,
/// `InvalidParameterValue`.
fn session_tags(list: Option<Vec<Tag>>) -> Result<Tags> {
    requested_tags(list).map_err(|error| match error.code {
        Code::InvalidInput | Code::TagException => invalid_value(error.message),
        _ => error,
    })
}

pub(crate) fn add_session_policies(
    session: &mut Session,
    policy: Option<&str>,
    arns: Option<Vec<PolicyArn>>,
) -> Result<()> {
    if let Some(document) = policy {
        validate::length("policy", document_size(document), 1..=SESSION_POLICY_SIZE)?;
        session.policy = Some(check_document(document, PolicyKind::Identity, SESSION_POLICY_SIZE)?);
    }
    session.policy_arns.extend(arns.into_iter().flatten().map(|descriptor| descriptor.arn));
    validate::length("policyArns", session.policy_arns.len(), 0..=10)
}

/// Returns the values of a condition key that describes the role or the requested session.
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

/// Checks that the caller may assume `role`. A role that does not exist gets the same denial as a
/// role that does not trust the caller, so that callers cannot probe for names.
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

    let owner = Some(&role.account);
    let policy = ResourcePolicy::Required(&trust, &role.trusted_ids);
    for action in actions.into_iter().flatten() {
        call.authorize(&Access { owner, policy, context: &context, ..Access::new(action, arn) })?;
    }
    Ok(role)
}
