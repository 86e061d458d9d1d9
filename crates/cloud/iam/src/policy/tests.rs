//! Tests of policy parsing and evaluation. The expected results follow the evaluation rules in the
//! IAM user guide.

use std::sync::Arc;

use casemate_aws_wire::AccountId;
use proptest::prelude::{any, proptest};
use serde_json::{Value, json};

use super::{
    Access, Budget, Denial, Policy, PolicyKind, PrincipalIds, ResourcePolicy, Wildcard,
    tag_context, tag_values,
};
use crate::{Caller, CallerKind};

const OWN: &str = "111111111111";
const ROLE: &str = "arn:aws:iam::111111111111:role/app";
const SESSION: &str = "arn:aws:sts::111111111111:assumed-role/app/one";

fn decide(caller: &Caller, access: &Access<'_>) -> Result<(), Denial> {
    super::decide(caller, access, &Budget::default())
}

fn document(members: Value) -> String {
    let mut statement = json!({ "Effect": "Allow", "Action": "KMS:De*", "Resource": "*" });
    let all = statement.as_object_mut().unwrap();
    all.extend(members.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    json!({ "Version": "2012-10-17", "Statement": statement }).to_string()
}

fn session(statements: &[Value]) -> Caller {
    let parse = |s: &Value| Policy::parse(&document(s.clone()), PolicyKind::Identity).unwrap();
    Caller {
        kind: CallerKind::AssumedRole,
        arn: SESSION.into(),
        principal_arn: ROLE.into(),
        policies: statements.iter().map(parse).map(Arc::new).collect(),
        ..Caller::root(&AccountId::new(OWN))
    }
}

fn allows(statement: Value, resource: &str, values: &[&str]) -> bool {
    let context = |key: &str| values.iter().filter(|_| key == "x:k").map(|v| (*v).into()).collect();
    let access = Access { context: &context, ..Access::new("kms:Decrypt", resource) };
    decide(&session(&[statement]), &access).is_ok()
}

#[test]
fn each_operator_accepts_rejects_and_handles_a_missing_key() {
    let day = "2030-01-02";
    let before = "2030-01-01T23:59:59Z";
    let after = "1893542401";
    for (operator, bound, accepted, rejected) in [
        ("StringEquals", "a*", "a*", "ab"),
        ("StringNotEquals", "a", "A", "a"),
        ("StringEqualsIgnoreCase", "Äb", "äB", "ab"),
        ("StringNotEqualsIgnoreCase", "a", "b", "A"),
        ("StringLike", "a*?c", "abbc", "ac"),
        ("StringNotLike", "a*", "b", "a"),
        ("NumericEquals", "7", "7.0", "x"),
        ("NumericNotEquals", "7", "8", "7"),
        ("NumericLessThan", "10", "9", "10"),
        ("NumericLessThanEquals", "10", "10", "11"),
        ("NumericGreaterThan", "9", "10", "9"),
        ("NumericGreaterThanEquals", "9", "9", "8"),
        ("DateEquals", day, "2030-01-02T01:00:00+01:00", after),
        ("DateNotEquals", day, after, day),
        ("DateLessThan", day, before, day),
        ("DateLessThanEquals", day, day, after),
        ("DateGreaterThan", day, after, day),
        ("DateGreaterThanEquals", day, day, before),
        ("Bool", "True", "true", "false"),
        ("BinaryEquals", "AQI=", "AQI=", "AQM="),
        ("IpAddress", "10.0.0.0/8", "10.9.9.9", "::1"),
        ("NotIpAddress", "fd00::1", "fd00::2", "fd00::1"),
        ("ArnEquals", "arn:aws:iam::*:role/*", ROLE, SESSION),
        ("ArnLike", "arn:aws:s:*:1:r", "arn:aws:s:x:1:r", "arn:aws:s:x:2:y:1:r"),
        ("ArnNotEquals", ROLE, SESSION, ROLE),
        ("ArnNotLike", "arn:*:iam::*:*", SESSION, ROLE),
    ] {
        let results = |operator: String| {
            let statement = json!({ "Condition": { operator: { "X:K": bound } } });
            let requests: [&[&str]; 4] = [&[accepted], &[rejected], &[], &[accepted, rejected]];
            requests.map(|values| allows(statement.clone(), "*", values))
        };
        let negated = operator.contains("Not");
        assert_eq!(results(operator.into())[..3], [true, false, negated], "{operator}");
        assert_eq!(results(format!("{operator}IfExists"))[..3], [true, false, true]);
        assert_eq!(results(format!("ForAnyValue:{operator}")), [true, false, false, true]);
        assert_eq!(results(format!("ForAllValues:{operator}")), [true, false, true, false]);
    }
    let absent = json!({ "Condition": { "Null": { "x:k": true } } });
    assert!(allows(absent.clone(), "*", &[]) && !allows(absent, "*", &["v"]));
}

#[test]
fn variables_are_substituted_as_literal_text() {
    let own = || json!({ "Resource": "arn:a:b:::${x:k, 'none'}/${*}" });
    assert!(allows(own(), "arn:a:b:::app/*", &["app"]));
    assert!(allows(own(), "arn:a:b:::none/*", &[]));
    assert!(!allows(own(), "arn:a:b:::app/x", &["app"]));
    assert!(!allows(own(), "arn:a:b:::app/*", &["*"]));
    let others = || json!({ "Resource": null, "NotResource": "arn:a:b:::${x:k}" });
    assert!(allows(others(), "arn:a:b:::x", &["y"]) && !allows(others(), "arn:a:b:::x", &[]));
}

#[test]
fn a_key_policy_combines_with_identity_and_session_policies() {
    let other = "222222222222";
    // The three results are for a caller without an identity policy, a caller with one, and a
    // caller with one but an empty list of session policies.
    for (owner, principal, expected) in [
        (OWN, other, [false, false, false]),
        (OWN, OWN, [false, true, false]),
        (OWN, ROLE, [true, true, false]),
        (OWN, SESSION, [true, true, true]),
        (other, other, [false, false, false]),
        (other, OWN, [false, true, false]),
        (other, SESSION, [false, true, false]),
        (other, "*", [false, true, false]),
    ] {
        let policy = document(json!({ "Principal": { "AWS": principal } }));
        let policy = Policy::parse(&policy, PolicyKind::Resource).unwrap();
        let policy = ResourcePolicy::Required(&policy, PrincipalIds::NONE);
        let access = Access {
            owner: Some(&AccountId::new(owner)),
            policy,
            ..Access::new("kms:Decrypt", "*")
        };

        let limited = Caller { session_policies: Some(vec![]), ..session(&[json!({})]) };
        let callers = [session(&[]), session(&[json!({})]), limited];
        assert_eq!(callers.map(|c| decide(&c, &access).is_ok()), expected, "{owner} {principal}");

        let denied = session(&[json!({}), json!({ "Effect": "Deny" })]);
        let explicit = matches!(decide(&denied, &access), Err(Denial::ExplicitDeny { .. }));
        assert_eq!(explicit, (owner, principal) != (other, other));
    }
}

#[test]
fn a_malformed_policy_names_its_fault() {
    for (text, fault) in [
        (document(json!({ "Effect": "allow" })), "Effect"),
        (document(json!({ "Principal": "*" })), "Principal is not allowed"),
        (document(json!({ "Conditions": {} })), "Conditions is not allowed"),
        (document(json!({ "NotAction": "*" })), "exactly one of Action"),
        (document(json!({ "Action": "kms: Decrypt" })), "service:Name"),
        (document(json!({ "Condition": { "StringEqual": { "a": "b" } } })), "StringEqual"),
        (document(json!({ "Condition": { "IpAddress": { "a": "10/8" } } })), "10/8"),
        (r#"{"Statement": {"Effect": "Deny", "Effect": "Allow"}}"#.into(), "repeated"),
        ("[".repeat(10_000), "JSON is invalid at line 1"),
    ] {
        let error = Policy::parse(&text, PolicyKind::Identity).unwrap_err().to_string();
        assert!(error.contains(fault), "{error}");
    }
}

#[test]
fn a_stranger_learns_nothing_from_a_denial() {
    let deny = json!({ "Sid": "Secret", "Effect": "Deny", "Principal": "*" });
    let policy = Policy::parse(&document(deny), PolicyKind::Resource).unwrap();
    let policy = ResourcePolicy::Required(&policy, PrincipalIds::NONE);
    let own = Access { policy, ..Access::new("kms:Decrypt", "*") };
    let foreign = Access { owner: Some(&AccountId::new("222222222222")), ..own };
    let granted = Access { grant: super::PrincipalMatch::Role, ..foreign };
    let reason = |access| decide(&session(&[]), access).unwrap_err().reason("kms:Decrypt");
    assert_eq!(reason(&own), "with an explicit deny in a resource-based policy (statement Secret)");
    assert_eq!(reason(&granted), "with an explicit deny in a resource-based policy");
    assert_eq!(decide(&session(&[]), &foreign), Err(Denial::NOT_SHARED));
}

/// Evaluates `condition` for a request with these `tags`. Returns whether an Allow with the
/// condition applies, and whether a Deny with it does.
fn applies(action: &str, condition: &Value, tags: &[(&str, &str)]) -> (bool, bool) {
    let tags = tags.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let context = |key: &str| match key.rsplit_once(['/', ':']) {
        Some((_, "tagkeys" | "encryptioncontextkeys")) => tag_context("aws:tagkeys", &tags, &tags),
        Some((_, name)) => tag_values(&tags, name),
        None => Vec::new(),
    };

    let access = Access { context: &context, ..Access::new(action, "*") };
    let allow = json!({ "Action": "*", "Condition": condition });
    let deny = json!({ "Action": "*", "Effect": "Deny", "Condition": condition });
    let denied = decide(&session(&[json!({ "Action": "*" }), deny]), &access).is_err();
    (decide(&session(&[allow]), &access).is_ok(), denied)
}

#[test]
fn a_second_spelling_of_a_tag_key_gains_nothing() {
    let both = [("Team", "web"), ("team", "payments"), ("wanted", "web")];
    for condition in [
        json!({ "StringEquals": { "aws:RequestTag/team": "web" } }),
        json!({ "ForAnyValue:StringEquals": { "aws:RequestTag/team": "web" } }),
        json!({ "StringNotEquals": { "aws:PrincipalTag/TEAM": "web" } }),
        json!({ "StringEquals": { "aws:ResourceTag/wanted": "${aws:PrincipalTag/team, 'x'}" } }),
        json!({ "StringNotEquals": { "aws:ResourceTag/wanted": "${aws:PrincipalTag/team}" } }),
    ] {
        assert_eq!(applies("kms:TagResource", &condition, &both), (false, true), "{condition}");
    }
    for prefix in ["kms:EncryptionContext:", "aws:ResourceTag/", "ec2:ResourceTag/"] {
        let key = format!("{prefix}team");
        let variable = format!("${{{prefix}team, 'web'}}");
        for condition in [
            json!({ "StringEquals": { &key: "web" } }),
            json!({ "StringNotEquals": { &key: "web" } }),
            json!({ "ForAnyValue:StringLike": { &key: "w*" } }),
            json!({ "StringEquals": { "aws:RequestTag/wanted": variable } }),
        ] {
            assert_eq!(applies("kms:Decrypt", &condition, &both), (false, true), "{condition}");
        }
        let agreeing = [("Team", "web"), ("team", "web")];
        let condition = json!({ "StringEquals": { &key: "web" } });
        assert_eq!(applies("kms:Decrypt", &condition, &agreeing), (true, true));
    }
    for (operator, name) in
        [("ForAnyValue:StringEquals", "team"), ("ForAllValues:StringNotLike", "t*")]
    {
        for (action, key) in [
            ("iam:UntagUser", "aws:TagKeys"),
            ("kms:TagResource", "aws:TagKeys"),
            ("kms:Encrypt", "kms:EncryptionContextKeys"),
        ] {
            let condition = json!({ operator: { key: name } });
            assert_eq!(applies(action, &condition, &[("TEAM", "")]), (false, true), "{action}");
        }
    }
}

/// Whether a key policy with this statement allows the caller to use a key of `owner`.
fn key_policy_allows(statement: Value, caller: &Caller, owner: &str) -> bool {
    let policy = Policy::parse(&document(statement), PolicyKind::Resource).unwrap();
    let access = Access {
        owner: Some(&AccountId::new(owner)),
        policy: ResourcePolicy::Optional(&policy, PrincipalIds::NONE),
        context: &|key| Vec::from_iter(caller.condition_value(key)),
        ..Access::new("kms:Decrypt", "*")
    };
    decide(caller, &access).is_ok()
}

#[test]
fn not_principal_exempts_nobody_who_has_a_boundary() {
    let free = session(&[json!({})]);
    let bounded = Caller { boundary: Some(free.policies.clone()), ..free.clone() };
    for listed in [json!([OWN, ROLE, SESSION]), json!("*")] {
        let deny = json!({ "Effect": "Deny", "NotPrincipal": { "AWS": listed } });
        let allowed = [&free, &bounded].map(|it| key_policy_allows(deny.clone(), it, OWN));
        assert_eq!(allowed, [true, false]);
    }
}

#[test]
fn a_boundary_does_not_limit_what_everyone_is_allowed_by_arn() {
    let limited = Caller { boundary: Some(vec![]), session_policies: Some(vec![]), ..session(&[]) };
    let statement = |principal, operator: &str, value| {
        let condition = json!({ operator: { "aws:PrincipalArn": value } });
        json!({ "Principal": { "AWS": principal }, "Condition": condition })
    };
    for (principal, operator, value, expected) in [
        ("*", "ArnEquals", ROLE, true),
        ("*", "StringLike", "*:role/*", true),
        ("*", "ArnEquals", SESSION, false),
        ("*", "ArnNotEquals", SESSION, false),
        ("*", "Null", "false", false),
        (OWN, "ArnEquals", ROLE, false),
        (ROLE, "ArnEquals", ROLE, false),
    ] {
        let allowed = key_policy_allows(statement(principal, operator, value), &limited, OWN);
        assert_eq!(allowed, expected, "{principal} {operator} {value}");
    }
    let by_arn = || statement("*", "ArnEqualsIfExists", ROLE);
    assert!(!key_policy_allows(by_arn(), &limited, "222222222222"));
    let denying = session(&[json!({ "Effect": "Deny" })]).policies;
    let denied = Caller { boundary: Some(denying), ..limited.clone() };
    assert!(!key_policy_allows(by_arn(), &denied, OWN));
    assert!(!key_policy_allows(
        by_arn(),
        &Caller { kind: CallerKind::WebIdentity, ..limited },
        OWN
    ));
}

#[test]
fn a_request_that_exhausts_its_budget_is_denied() {
    let context = |key: &str| match key {
        "x:long" => vec!["a".repeat(30_000)],
        _ => (0..4000).map(|number| number.to_string()).collect(),
    };

    let access = Access { context: &context, ..Access::new("kms:Decrypt", "*") };
    for condition in [
        json!({ "StringEquals": { "x:long": "${x:long}".repeat(500) } }),
        json!({ "StringLike": { "x:long": format!("*{}b", "a".repeat(3000)) } }),
        json!({ "ForAnyValue:DateLessThan": { "x:many": vec![0; 1000] } }),
        json!({ "ForAnyValue:StringEqualsIgnoreCase": { "x:many": vec!["x"; 1000] } }),
    ] {
        let caller = session(&[json!({}), json!({ "Effect": "Deny", "Condition": condition })]);
        assert_eq!(decide(&caller, &access), Err(Denial::TooComplex));
    }
}

#[test]
fn ordinary_policies_at_the_full_quotas_fit_the_budget() {
    // The quotas allow a user and its ten groups 20 attached policies each, and about two more in
    // inline policies. Each policy has about 6,144 characters.
    let actions: Vec<_> = (0..250).map(|number| format!("kms:DescribeThing{number:04}")).collect();
    let mut statements = vec![json!({ "Action": actions }); 11 * 22];
    statements.push(json!({}));
    assert_eq!(decide(&session(&statements), &Access::new("kms:Decrypt", "*")), Ok(()));
}

fn match_by_definition(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|n| match_by_definition(rest, &text[n..])),
        ([p, rest @ ..], [t, tail @ ..]) => {
            (*p == b'?' || p == t) && match_by_definition(rest, tail)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

proptest! {
    #[test]
    fn wildcards_agree_with_their_definition(pattern in "[ab*?]{0,6}", text in "[ab]{0,7}") {
        let expected = match_by_definition(pattern.as_bytes(), text.as_bytes());
        assert_eq!(Wildcard::new(&pattern).matches(&text, &Budget::default()), expected);
    }

    #[test]
    fn a_mutated_deny_never_allows(at in any::<usize>(), inserted in r#"[${}',:*"é]{1,3}"#) {
        let condition = json!({ "ForAnyValue:ArnNotLikeIfExists": { "k": "a:${k, 'd'}:${*}" } });
        let mut text = document(json!({ "Effect": "Deny", "Condition": condition }));
        text.insert_str(at % text.len(), &inserted);
        let policies = Policy::parse(&text, PolicyKind::Identity).into_iter().map(Arc::new);
        let caller = Caller { policies: policies.collect(), ..session(&[]) };
        let access = Access { context: &|_| vec!["é".into()], ..Access::new("kms:Decrypt", "*") };
        assert!(decide(&caller, &access).is_err());
    }
}

#[test]
fn rounding_a_time_never_favors_access() {
    let time = |fraction| format!("2030-01-02T00:00:00{fraction}Z");
    for (operator, bound, actual, allow_applies, deny_applies) in [
        ("DateLessThan", ".5", ".4", true, true),
        ("DateLessThan", ".5", ".6", false, false),
        ("DateLessThan", ".400001", ".4", true, true),
        ("DateGreaterThanEquals", ".5", ".4", false, false),
        ("DateLessThan", "", ".4", false, false),
        ("DateLessThanEquals", "", ".4", false, true),
        ("DateGreaterThan", "", ".4", false, true),
        ("DateEquals", "", ".4", false, true),
        ("DateNotEquals", "", ".4", false, true),
    ] {
        let condition = json!({ operator: { "x:k": time(bound) } });
        let context = |_: &str| vec![time(actual)];
        let access = Access { context: &context, ..Access::new("kms:Decrypt", "*") };
        let allowing = session(&[json!({ "Condition": condition })]);
        let denying = session(&[json!({}), json!({ "Effect": "Deny", "Condition": condition })]);
        let applied = (decide(&allowing, &access).is_ok(), decide(&denying, &access).is_err());
        assert_eq!(applied, (allow_applies, deny_applies), "{operator} {bound} {actual}");
    }
}
