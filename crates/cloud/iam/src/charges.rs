//! Tests that the memory charged for cached policies, directories and callers covers what the
//! allocator really gives them.

use std::sync::Arc;

use casemate_aws_wire::AccountId;
use casemate_database::View as _;
use serde_json::{Value, json};

use crate::Session;
use crate::authentication::Credential;
use crate::directory::Directory;
use crate::policy::{Policy, PolicyKind};
use crate::records::{AccessKey, Entity, Kind};

const COUNTS: [usize; 5] = [1, 2, 5, 12, 65];

/// Builds a value, and checks that its charge is between one and three times the memory allocated
/// for it.
fn assert_charged<T>(what: &str, build: impl Fn() -> T, charge: impl FnOnce(&T) -> usize) {
    const BLOCK_HEADER_BYTES: i64 = 8;

    // The first build initializes the statics, which must not be counted.
    drop(build());

    let mut value = None;
    let counted = allocation_counter::measure(|| value = Some(build()));
    let taken = counted.bytes_current + BLOCK_HEADER_BYTES * counted.count_current;

    let taken = usize::try_from(taken).unwrap();
    let charged = charge(&value.unwrap());
    assert!((taken..=3 * taken).contains(&charged), "{what}: {taken} taken, {charged} charged");
}

fn pairs(count: usize) -> Value {
    (0..count).map(|it| (format!("{it:03}"), "v")).collect()
}

/// Returns one policy for each part of a policy that can repeat, with that part repeated `count`
/// times.
fn policies(count: usize) -> Vec<String> {
    let (repeat, plain) = (
        |it: Value| json!(vec![it; count]),
        json!({ "Effect": "Allow", "Action": "*", "Resource": "*" }),
    );
    let with = |name: &str, value: Value| {
        let mut statement = plain.clone();
        statement[name] = value;
        statement
    };

    let tests = [
        ("StringLike", "a"),
        ("StringEquals", "${a,'b'}"),
        ("Bool", "true"),
        ("BinaryEquals", "AAAA"),
    ];
    let tests =
        tests.map(|(name, it)| with("Condition", json!({ name: { "k": repeat(json!(it)) } })));

    let statements = [
        repeat(plain.clone()),
        with("Sid", json!("s".repeat(count))),
        with("Action", repeat(json!("a:b"))),
        with("Resource", repeat(json!("*"))),
        with("Resource", json!(format!("arn:{}*", "a${b}".repeat(count)))),
        with("Condition", json!({ "StringEquals": pairs(count) })),
    ];

    let document = |it| json!({ "Version": "2012-10-17", "Statement": it }).to_string();
    statements.into_iter().chain(tests).map(document).collect()
}

/// Returns the stored JSON of a user with up to `count` entries in each of its collections.
fn user(name: usize, count: usize) -> String {
    let mut user = json!(Entity::new(Kind::User, &AccountId::new("1"), "/", &name.to_string()));
    let names = || (0..count).map(move |it| format!("{name}-{it}"));
    let version = json!({ "document": "d", "created": 0 });

    (user["tags"], user["trusted_ids"], user["unique_id"]) =
        (pairs(count), pairs(count), json!(format!("U{name}")));
    (user["attached"], user["groups"]) = (names().collect(), names().collect());
    user["inline"] = names().zip(policies(count)).collect();
    user["versions"]["by_id"] = names().take(5).map(|it| (it, version.clone())).collect();
    user.to_string()
}

fn directory(users: &[String]) -> Directory {
    let mut directory = Directory::default();
    users.iter().for_each(|it| directory.insert(serde_json::from_str(it).unwrap()));
    directory
}

#[test]
fn a_parsed_policy_is_charged_what_it_takes() {
    for document in COUNTS.into_iter().flat_map(policies) {
        let parse = || Arc::new(Policy::parse(&document, PolicyKind::Identity).unwrap());
        assert_charged(&document, parse, |it| it.footprint());
        let document =
            document.replace(r#""Effect""#, r#""Principal":{"Service":["a","b"]},"Effect""#);
        let parse = || Arc::new(Policy::parse(&document, PolicyKind::Resource).unwrap());
        assert_charged(&document, parse, |it| it.footprint());
    }
}

#[test]
fn an_accounts_entities_are_charged_what_they_take() {
    for (users, count) in
        [0, 1, 29].into_iter().flat_map(|it| [0, 1, 12, 65].map(|count| (it, count)))
    {
        let stored = Vec::from_iter((0..users).map(|name| user(name, count)));
        assert_charged(&format!("{users} of {count}"), || directory(&stored), Directory::footprint);
    }
}

#[test]
fn a_credential_and_a_caller_that_outlasts_its_records_are_charged_what_they_take() {
    for count in COUNTS {
        let mut session = json!(Session::default());
        (session["tags"], session["transitive_tags"]) = (pairs(count), pairs(count));
        session["policy"] = json!(policies(count).pop());
        let key = json!({
            "id": "ASIA", "account": "1", "owner": "federated-by:U0", "secret": "00", "active": true,
            "created": 0, "session": session,
        });
        let key = key.to_string();
        let users = [user(0, count)];
        let decode = || serde_json::from_str::<AccessKey>(&key).unwrap();

        assert_charged(
            "a credential",
            || Arc::new(Credential::new(decode())),
            |it| it.charge().total(),
        );

        let suspensions = Arc::default();
        let quotas = Arc::default();
        let resolve = || {
            let caller =
                directory(&users).caller(&decode(), Arc::clone(&suspensions), Arc::clone(&quotas));
            Arc::new(caller.unwrap().unwrap())
        };
        assert_charged("a caller", resolve, |it| it.charge().total());
    }
}
