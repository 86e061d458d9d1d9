//! What the cloud's front end reads from any client: signatures, request bodies and policies.

use std::sync::Arc;

use casemate_aws_wire::sigv4::{Signature, Signer, SigningKey};
use casemate_aws_wire::{
    AccountId, Blob, Data, Error, Input, Member as _, Number, PageRequest, Params, Path, Protocol,
    Region, Timestamp, UnixMillis, limits,
};
use casemate_crypto::Secret;
use casemate_iam::policy::{
    Access, Budget, Denial, Policy, PolicyKind, Principal, PrincipalIds, ResourcePolicy, decide,
};
use casemate_iam::{Caller, CallerKind};
use http::request::Parts;
use serde_json::Value;

/// The time of AWS's SigV4 test suite.
const NOW: Timestamp = Timestamp(UnixMillis(1_440_938_160_000));
const ACCOUNT: &AccountId = &AccountId::from_static("111111111111");

/// Reads `METHOD URI`, header lines, an empty line and a body.
pub(crate) fn http_request(input: &[u8]) -> Option<(Parts, &[u8])> {
    let mut rest = input;
    let mut line = || {
        let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
        let line = &rest[..end];
        rest = rest.get(end + 1..).unwrap_or_default();
        line
    };
    let (method, uri) = str::from_utf8(line()).ok()?.split_once(' ')?;
    let mut request = http::Request::builder().method(method).uri(uri);
    while let header @ [_, ..] = line() {
        let colon = header.iter().position(|byte| *byte == b':')?;
        request = request.header(&header[..colon], &header[colon + 1..]);
    }
    Some((request.body(()).ok()?.into_parts().0, rest))
}

fn verify(request: &Parts, body: &[u8], secret: &Secret) -> Result<(), Error> {
    let signature = Signature::parse(request)?;
    signature.check_time(NOW)?;
    signature.verify(&SigningKey::derive(secret, signature.scope()), request, body)
}

/// No request verifies under a key that did not sign it. Once signed, it verifies until its
/// method, path, query, body or a header changes.
pub fn sigv4(input: &[u8]) {
    let Some((mut request, body)) = http_request(input) else { return };
    let secret = &Secret::from_slice(b"a key that has signed no input");
    assert_eq!(verify(&request, body, secret).unwrap_err().status, 400);

    request.headers.remove("authorization");
    let region = &Region::new("us-east-1");
    let signer = Signer { access_key_id: "AKID", secret, region, service: "kms" };
    signer.sign(&mut request, body, NOW).unwrap();
    if Signature::parse(&request).is_err() {
        // It has no host, or its query is malformed or holds a second signature.
        return;
    }
    assert_eq!(verify(&request, body, secret), Ok(()));
    assert!(verify(&request, &[body, b" "].concat(), secret).is_err());
    let rejects = |change: &dyn Fn(&mut Parts)| {
        let mut changed = request.clone();
        change(&mut changed);
        assert!(verify(&changed, body, secret).is_err());
    };
    let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
    rejects(&|it| it.method = format!("{}X", it.method).parse().unwrap());
    for uri in [format!("{path}/x?{query}"), format!("{path}?{query}&x=x")] {
        if let Ok(uri) = uri.parse::<http::Uri>() {
            rejects(&|it| it.uri = uri.clone());
        }
    }
    for name in request.headers.keys().filter(|name| *name != "authorization") {
        rejects(&|it| {
            it.headers.append(name, http::HeaderValue::from_static("x"));
        });
    }
}

/// Members whose decoding is ours.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Members {
    plaintext: Option<Blob>,
    valid_to: Option<Timestamp>,
    marker: Option<String>,
    limit: Option<i64>,
}

casemate_aws_wire::input! {
    struct Entry { key: String, value: Option<String> }
    struct Typed {
        plaintext: Option<Data<16>>,
        valid_to: Option<Timestamp>,
        limit: Option<Number<1, 100>>,
        tags: Option<Vec<Entry>>,
    }
}

/// A typed request is valid or a client's error, and its event has no plaintext.
fn read_typed(input: Input<'_>) -> Result<(), Error> {
    let typed: Typed = input.read()?;
    assert!(serde_json::to_value(&typed).unwrap().get("plaintext").is_none());
    typed.check(&Path::Root)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or_default(),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or_default(),
        _ => 0,
    }
}

fn check_body(protocol: Protocol, body: &[u8]) {
    let check_error = |error: Error| {
        assert_eq!(error.status, 400);
        assert!(!error.message.contains("canary"), "the error quotes a value");
        let body = protocol.encode_error(&error, "message", "id");
        let decoded: Value = Input { protocol, body: &body }.parse().unwrap();
        assert_eq!(decoded["message"], error.message);
    };
    let input = Input { protocol, body };
    match input.parse::<Value>() {
        Ok(value) => assert!(depth(&value) <= limits::NESTING),
        Err(error) => check_error(error),
    }
    read_typed(input).unwrap_or_else(check_error);
    let members = match input.parse::<Members>() {
        Ok(members) => members,
        Err(error) => return check_error(error),
    };
    if let Ok(page) = PageRequest::new(members.marker.as_deref(), members.limit, 100) {
        assert!((1..=100).contains(&page.limit));
    }
    assert!(members.valid_to.is_none_or(|time| time.iso8601().len() <= 20));
    let body = protocol.encode("", "", &members).unwrap();
    let again: Members = Input { protocol, body: &body }.parse().unwrap();
    assert!(again.plaintext.as_deref() == members.plaintext.as_deref());
    assert_eq!((again.marker, again.limit), (members.marker, members.limit));
}

/// A JSON body is decoded within the nesting limit and round-trips, or gets a client error that
/// quotes no value.
pub fn json_body(input: &[u8]) {
    check_body(Protocol::Json, input);
}

/// The same for CBOR.
pub fn cbor_body(input: &[u8]) {
    check_body(Protocol::Cbor, input);
}

/// Query parameters round-trip, and a value stays text in XML.
pub fn query_body(input: &[u8]) {
    let Ok(params) = Params::parse(input) else { return };
    let typed = read_typed(Input { protocol: Protocol::Query(""), body: input });
    assert!(typed.err().is_none_or(|error| error.status == 400));
    let pairs: Vec<_> = params.iter().collect();
    assert!(pairs.len() <= limits::QUERY_PARAMETERS);
    let escaped = |text: &str| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
    let form = pairs.iter().map(|(name, value)| format!("{}={}&", escaped(name), escaped(value)));
    let again = Params::parse(form.collect::<String>().as_bytes()).unwrap();
    assert!(again.iter().eq(params.iter()));

    let elements = |text: &str| {
        let xml = Protocol::Query("urn:x").encode_error(&Error::validation(text), "Message", "id");
        assert!(xml.iter().all(|byte| *byte >= b' ' || b"\t\n\r".contains(byte)));
        str::from_utf8(&xml).unwrap().matches('<').count()
    };
    assert!(pairs.iter().all(|(_, value)| elements(&format!("x{value}")) == elements("x")));
}

fn user(policies: Vec<Arc<Policy>>) -> Caller {
    let arn = format!("arn:aws:iam::{ACCOUNT}:user/app");
    let (kind, principal_arn) = (CallerKind::User, arn.clone());
    Caller { kind, arn, principal_arn, policies, ..Caller::root(ACCOUNT) }
}

/// The input is a policy, and after each `|` a value that every condition key has. A Deny always
/// wins, a smaller budget never allows more, and an account that is not named gets one answer.
pub fn policy(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut parts = text.split('|');
    let document = parts.next().unwrap_or_default();
    let values: Vec<_> = parts.map(str::to_owned).collect();
    let context = |_: &str| values.clone();
    let resource = "arn:aws:kms:us-east-1:111111111111:key/app";
    let access = Access { context: &context, ..Access::new("iam:TagUser", resource) };
    let identity = |document: &str| Policy::parse(document, PolicyKind::Identity).map(Arc::new);
    let all =
        |effect| format!(r#"{{"Statement":{{"Effect":"{effect}","Action":"*","Resource":"*"}}}}"#);
    let [allow, deny] = ["Allow", "Deny"].map(|effect| identity(&all(effect)).unwrap());

    if let Ok(policy) = identity(document) {
        let denied = user(vec![Arc::clone(&policy), Arc::clone(&deny)]);
        assert!(decide(&denied, &access, &Budget::default()).is_err());
        check_budgets(&user(vec![Arc::clone(&policy)]), &access);
        check_budgets(&user(vec![Arc::clone(&allow), policy]), &access);
    }
    for kind in [PolicyKind::Resource, PolicyKind::Trust] {
        let Ok(policy) = Policy::parse(document, kind) else { continue };
        let access = Access {
            owner: Some(ACCOUNT),
            policy: ResourcePolicy::Required(&policy, PrincipalIds::NONE),
            ..access
        };
        assert!(decide(&user(vec![Arc::clone(&deny)]), &access, &Budget::default()).is_err());
        check_budgets(&user(vec![Arc::clone(&allow)]), &access);
        let names_others = |principal: &Principal| match principal {
            Principal::Everyone => true,
            Principal::Account(account) => account != ACCOUNT,
            Principal::Arn(_) | Principal::External(_) => false,
        };
        if !policy.principals().any(names_others) {
            let decision =
                decide(&Caller::root(&AccountId::new("999999999999")), &access, &Budget::default());
            assert_eq!(decision, Err(Denial::NOT_SHARED));
        }
    }
}

fn check_budgets(caller: &Caller, access: &Access<'_>) {
    let allowed = decide(caller, access, &Budget::default()).is_ok();
    for steps in [1, 30, 100, 300, 1000, 3000] {
        let budget = Budget::default();
        budget.spend(casemate_iam::limits::POLICY_STEPS - steps);
        assert!(allowed || decide(caller, access, &budget).is_err(), "allowed in {steps} steps");
    }
}
