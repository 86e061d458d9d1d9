//! What the XKS proxy reads: a path, a signature and a body.

use casemate_aws_wire::Timestamp;
use casemate_xks::{Credential, Operation, Request, Route, authenticate, error, is_path_prefix};

use crate::aws::http_request;

/// A path names exactly one call, no request verifies under a key that did not sign it, and a bad
/// body gets one of AWS's errors with a printable message.
pub fn xks_request(input: &[u8]) {
    let Some((request, body)) = http_request(input) else { return };
    let credentials = [Credential::new("ABCDEFGHIJKLMNOPQRST", &[b'k'; 43]).unwrap()];
    let now = Timestamp(1_440_938_160_000);
    assert_eq!(authenticate(&credentials, &request, body, now).unwrap_err().status, 401);

    let Ok(Route { path_prefix, operation, key_id }) = Route::parse(&request.uri) else { return };
    let call = match operation {
        Operation::GetHealthStatus => "health".to_owned(),
        Operation::GetKeyMetadata => format!("keys/{key_id}/metadata"),
        Operation::Encrypt => format!("keys/{key_id}/encrypt"),
        Operation::Decrypt => format!("keys/{key_id}/decrypt"),
    };
    assert!(is_path_prefix(path_prefix) && !key_id.contains(['/', '%']));
    assert_eq!(request.uri.path(), format!("{path_prefix}/kms/xks/v1/{call}"));

    if let Err(refusal) = Request::parse(body).and_then(|request| request.check(operation)) {
        assert!([400, 501].contains(&refusal.status));
        let reply: serde_json::Value = serde_json::from_slice(&error::encode(&refusal)).unwrap();
        let message = reply["errorMessage"].as_str().unwrap();
        assert!(message.len() < 512 && message.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
    }
}
