//! What the audit trail reads: digests and signatures from its store, public keys, and events.

use std::sync::LazyLock;

use casemate_events::gzip;
use casemate_trail::{Place, PublicKeys, place, verify_digest};
use serde_json::{Value, json};

const NAME: &str = "AWSLogs/digest.json.gz";
const DIGEST: &[u8] = include_bytes!("../../corpus/trail/digest");
const SIGNATURE: &[u8] = include_bytes!("../../corpus/trail/signature");
static KEYS: LazyLock<PublicKeys> =
    LazyLock::new(|| PublicKeys::parse(include_str!("../../corpus/trail/keys")).unwrap());
static STORED: LazyLock<Vec<u8>> = LazyLock::new(|| gzip::compress(DIGEST).unwrap());

/// Only the signed digest verifies, and nothing that a caller sends moves an event to another
/// account, region or time.
pub fn trail(input: &[u8]) {
    let verifies = |file: &[u8], signature| verify_digest(&KEYS, NAME, file, signature).is_ok();
    assert_eq!(verifies(&gzip::compress(input).unwrap(), SIGNATURE), input == DIGEST);
    assert_eq!(verifies(&[STORED.as_slice(), input].concat(), SIGNATURE), input.is_empty());
    assert_eq!(verifies(&STORED, input), input.trim_ascii().eq_ignore_ascii_case(SIGNATURE));

    let text = &*String::from_utf8_lossy(input);
    if let Ok(keys) = PublicKeys::parse(text) {
        assert!(verify_digest(&keys, NAME, &STORED, b"00").is_err());
    }
    assert!(place(text).is_none_or(|place| text.ends_with(&format!("{}\"}}", place.account))));

    let identity = json!({ "userName": text });
    let parameters = serde_json::from_str::<Value>(text).unwrap_or_else(|_| text.into());
    let event = format!(
        r#"{{"userIdentity":{identity},"eventTime":"t","eventName":{},"awsRegion":"r","requestParameters":{parameters},"recipientAccountId":"a"}}"#,
        json!(text)
    );
    assert_eq!(place(&event), Some(Place { account: "a", region: "r", time: "t" }));
}
