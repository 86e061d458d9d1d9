//! Tokens, key sets and the cache, without a network.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_crypto::digest::sha256;
use casemate_crypto::ec::{Curve, PrivateKey};
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop, prop_oneof, proptest};
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::Claims;
use crate::cache::Cache;
use crate::keys::KeySet;
use crate::limits::{FRESH_SECONDS, RETRY_SECONDS, USABLE_SECONDS};
use crate::token::Token;

static KEY: LazyLock<PrivateKey> =
    LazyLock::new(|| PrivateKey::from_scalar(Curve::P256, &[7; 32]).unwrap());

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn merged(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    object
}

fn key_set(changes: &Value) -> KeySet {
    let point = KEY.public_key().unwrap().point().unwrap();
    let key = json!({ "kty": "EC", "crv": "P-256", "kid": "a", "x": encode(&point[1..33]), "y": encode(&point[33..]) });
    let set = json!({ "keys": [7, { "kty": "oct", "k": "AA" }, merged(key, changes)] });
    KeySet::parse(set.to_string().as_bytes()).unwrap()
}

fn sign(header: &Value, claims: &Value) -> String {
    let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    format!("{signed}.{}", encode(KEY.sign(&sha256(&[signed.as_bytes()])).unwrap()))
}

fn verifies(token: &str, keys: &KeySet) -> bool {
    Token::parse(token).is_ok_and(|token| token.is_signed_by(keys))
}

#[test]
fn a_key_verifies_only_what_its_set_and_the_header_allow() {
    for (header, key, expected) in [
        (json!({}), json!({}), true),
        (
            json!({ "kid": "a" }),
            json!({ "alg": "ES256", "use": "sig", "key_ops": ["verify"] }),
            true,
        ),
        (json!({ "kid": "b" }), json!({ "kid": null }), true),
        (json!({ "kid": "b" }), json!({}), false),
        (json!({ "alg": "RS256" }), json!({}), false),
        (json!({ "alg": "HS256" }), json!({}), false),
        (json!({ "alg": "none" }), json!({}), false),
        (json!({ "crit": ["b64"] }), json!({}), false),
        (json!({}), json!({ "alg": "ES384" }), false),
        (json!({}), json!({ "alg": "ECDH-ES" }), false),
        (json!({}), json!({ "use": "enc" }), false),
        (json!({}), json!({ "key_ops": ["deriveKey"] }), false),
    ] {
        let token = sign(&merged(json!({ "alg": "ES256" }), &header), &json!({}));
        assert_eq!(verifies(&token, &key_set(&key)), expected, "{header} {key}");
    }
}

#[test]
fn times_have_five_minutes_of_leeway() {
    let invalid = "InvalidIdentityToken";
    for (changes, expected) in [
        (json!({ "exp": 701, "nbf": 1300, "iat": 1300 }), ""),
        (json!({ "exp": 701.5, "nbf": 1299.5, "iat": 1e3 }), ""),
        (json!({ "exp": 700 }), "ExpiredTokenException"),
        (json!({ "exp": 699.5 }), "ExpiredTokenException"),
        (json!({ "nbf": 1e300 }), invalid),
        (json!({ "exp": i64::MIN }), "ExpiredTokenException"),
        (json!({ "exp": "2000" }), invalid),
        (json!({ "exp": null }), invalid),
        (json!({ "nbf": 1301, "iat": 0 }), invalid),
        (json!({ "iat": 1301 }), invalid),
        (json!({ "sub": "" }), invalid),
        (json!({ "sub": "x".repeat(256) }), invalid),
    ] {
        let claims = merged(json!({ "sub": "me", "exp": 2000 }), &changes);
        let checked =
            Claims(claims.as_object().unwrap().clone()).check(Timestamp(UnixMillis(1_000_000)));
        assert_eq!(
            checked.map_or_else(|error| error.code.as_str(), |()| ""),
            expected,
            "{changes}"
        );
    }
}

#[tokio::test]
async fn a_document_is_loaded_rarely_and_outlives_a_short_outage() {
    let cache = Cache::<u8>::new("issuer");
    let start = Instant::now();
    let loads = AtomicUsize::new(0);
    let unreachable = Err("IDPCommunicationError");
    let later = 100 + FRESH_SECONDS;
    // Each row has the time in seconds, the document that the caller wants, the document that the
    // issuer publishes, the expected result, and the expected number of loads so far.
    for (second, wanted, published, expected, count) in [
        (0, 1, Some(1), Ok(true), 1),
        (RETRY_SECONDS - 1, 2, Some(2), Ok(false), 1),
        (99, 1, Some(2), Ok(true), 1),
        (100, 2, Some(2), Ok(true), 2),
        (later, 2, Some(3), Ok(false), 3),
        (later + FRESH_SECONDS, 3, None, Ok(true), 4),
        (later + FRESH_SECONDS, 4, Some(4), unreachable, 4),
        (later + USABLE_SECONDS, 3, None, unreachable, 5),
        (later + USABLE_SECONDS + 100, 3, Some(3), Ok(true), 6),
    ] {
        let load = || {
            loads.fetch_add(1, Ordering::Relaxed);
            async move { published.ok_or_else(|| "down".to_owned()) }
        };
        let get = || cache.get(start + Duration::from_secs(second), |held| *held == wanted, load);
        for result in <[_; 2]>::from(tokio::join!(get(), get())) {
            assert_eq!(
                result.map(|it| it.is_some()).map_err(|it| it.code.as_str()),
                expected,
                "{second}"
            );
        }
        assert_eq!(loads.load(Ordering::Relaxed), count, "{second}");
    }
}

/// Objects with the members that tokens and key sets have, and values of any type.
fn document() -> impl Strategy<Value = Value> {
    const WORDS: &str = "alg|kid|crit|iss|sub|exp|nbf|iat|keys|kty|crv|use|n|e|x|y";
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "ES256|RS256|RSA|EC|P-256|AQAB|[A-Za-z_-]{43}|.{0,8}".prop_map(Value::from),
    ];
    let object = |values| prop::collection::btree_map(WORDS, values, 0..8).prop_map(|it| json!(it));
    object(
        leaf.prop_recursive(2, 16, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                object(inner)
            ]
        })
        .boxed(),
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(128) })]

    #[test]
    fn no_edit_of_a_token_verifies(at in any::<usize>(), removed in 0..3_usize, inserted in "[A-Za-z0-9_.=+/é-]{0,2}") {
        let token = sign(&json!({ "alg": "ES256" }), &json!({ "sub": "me" }));
        let keys = key_set(&json!({}));
        let mut edited = token.clone();
        let at = at % token.len();
        edited.replace_range(at..token.len().min(at + removed), &inserted);
        assert_eq!(verifies(&edited, &keys), edited == token);
        assert!(verifies(&format!("\u{feff}{token}\r\n"), &keys));
    }

    #[test]
    fn any_document_is_read_or_refused_without_quoting_the_token(header in document(), claims in document(), key in document()) {
        let keys = KeySet::parse(json!({ "keys": [key] }).to_string().as_bytes()).unwrap();
        let plausible = merged(header.clone(), &json!({ "alg": "ES256" }));
        for text in [sign(&header, &claims), sign(&plausible, &claims)] {
            let checked = Token::parse(&text).and_then(|token| {
                assert!(!token.is_signed_by(&keys));
                let claims_read = token.into_claims();
                assert!(claims_read.all().keys().eq(claims.as_object().unwrap().keys()));
                claims_read.check(Timestamp(UnixMillis(0)))
            });
            let message = checked.err().map(|error| error.message).unwrap_or_default();
            assert!(text.split('.').all(|part| !message.contains(part)));
        }
    }
}
