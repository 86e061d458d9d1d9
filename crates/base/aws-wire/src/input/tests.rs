//! The expected messages have the form of AWS's.

use serde_json::{Value, json};

use super::{Data, Member as _, Number, Path, Text};
use crate::{Error, Input, Protocol, Timestamp};

crate::enumeration! {
    enum Usage { Sign = "SIGN", Mac = "MAC" }
}

crate::input! {
    struct Tag { tag_key: Text<1, 3> }
    struct Sample {
        key_id: String,
        usage: Option<Usage>,
        limit: Option<Number<1, 9>>,
        dry_run: Option<bool>,
        tags: Option<Vec<Tag>>,
        plaintext: Option<Data<2>>,
        valid_to: Option<Timestamp>,
    }
}

fn read(protocol: Protocol, body: &[u8]) -> Result<Value, Error> {
    let sample: Sample = Input { protocol, body }.read()?;
    sample.check(&Path::Root).map(|()| json!(sample))
}

#[test]
fn each_protocol_gives_the_same_request() {
    let tags: Vec<_> = (1..=10).map(|index| json!({ "TagKey": index.to_string() })).collect();
    let sent = json!({ "KeyId": "k", "Usage": "MAC", "Limit": 2, "DryRun": true, "Tags": tags, "New": [null] });
    let tags: String =
        (1..=10).map(|index| format!("&Tags.member.{index}.TagKey={index}")).collect();
    let query = format!("KeyId=k&Usage=MAC&Limit=2&DryRun=true&New=1&New.a=2{tags}");
    let expected = read(Protocol::Query(""), query.as_bytes()).unwrap();
    assert_eq!((&expected["tags"][9]["tagKey"], &expected["limit"]), (&json!("10"), &json!(2)));
    for protocol in [Protocol::Json, Protocol::Cbor] {
        assert_eq!(read(protocol, &protocol.encode("", "", &sent).unwrap()).unwrap(), expected);
    }
    let tagged = read(Protocol::Cbor, b"\xa3\x65KeyId\x61k\x67ValidTo\xc1\x07\x69Plaintext\x41x");
    assert_eq!(tagged.unwrap(), json!({ "keyId": "k", "validTo": 7.0 }));
}

#[test]
fn escapes_in_names_and_values_change_nothing() {
    let plain = br#"{"KeyId": "old", "KeyId": "k", "Usage": "MAC", "Plaintext": "/w=="}"#;
    let escaped =
        br#"{"KeyId": "old", "\u004beyId": "\u006b", "Usage": "\u004dAC", "Plaintext": "\/w=="}"#;
    for body in [&plain[..], escaped] {
        assert_eq!(read(Protocol::Json, body), Ok(json!({ "keyId": "k", "usage": "MAC" })));
        let sample: Sample = Input { protocol: Protocol::Json, body }.read().unwrap();
        assert_eq!(sample.plaintext.unwrap().into_vec(), [0xff]);
    }
}

#[test]
fn a_fault_names_its_member() {
    for (members, value, constraint) in [
        (json!({ "KeyId": null }), "null at 'keyId'", "not be null"),
        (json!({ "Usage": "x" }), "'x' at 'usage'", "satisfy enum value set: [SIGN, MAC]"),
        (json!({ "Limit": 0 }), "'0' at 'limit'", "have value greater than or equal to 1"),
        (json!({ "Plaintext": "YWJj" }), "at 'plaintext'", "have length less than or equal to 2"),
        (
            json!({ "Tags": [{ "TagKey": "a" }, {}] }),
            "null at 'tags.2.member.tagKey'",
            "not be null",
        ),
    ] {
        let mut request = json!({ "KeyId": "k" });
        request.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        let expected = format!(
            "1 validation error detected: Value {value} failed to satisfy constraint: Member must {constraint}"
        );
        assert_eq!(
            read(Protocol::Json, request.to_string().as_bytes()),
            Err(Error::validation(expected))
        );
    }
    for (body, message) in [
        (r#"{"KeyId": 7}"#, "The value at 'keyId' must be a string."),
        (
            r#"{"KeyId": "k", "Plaintext": "secret!"}"#,
            "The value at 'plaintext' must be binary data in Base64.",
        ),
        (r#"{"KeyId": "k"#, "The body is not valid JSON."),
    ] {
        assert_eq!(read(Protocol::Json, body.as_bytes()), Err(Error::serialization(message)));
    }
}
