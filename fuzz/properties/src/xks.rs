//! What the XKS proxy reads: a path, a signature and a body. What KMS reads of its replies.

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_xks::client::reply;
use casemate_xks::{
    Credential, Operation, Request, Route, Sealed, authenticate, error, is_path_prefix,
};

use crate::aws::http_request;

/// A path names exactly one call, no request verifies under a key that did not sign it, and a bad
/// body gets one of AWS's errors with a printable message.
pub fn xks_request(input: &[u8]) {
    let Some((request, body)) = http_request(input) else { return };
    let credentials = [Credential::new("ABCDEFGHIJKLMNOPQRST", &[b'k'; 43]).unwrap()];
    let now = Timestamp(UnixMillis(1_440_938_160_000));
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

/// An accepted encryption can be read again, the stored form round-trips, and no failure quotes
/// the reply.
pub fn xks_reply(input: &[u8]) {
    let (plaintext, aad) = (b"Hello World!", b"project=nile,department=marketing");
    if let Some(sealed) = Sealed::parse(input) {
        assert_eq!(sealed.encode().unwrap(), input);
    }
    let stored = [&[2, 0, 12][..], &[0; 12 + 12 + 16]].concat();
    for status in [200, 400] {
        let encrypted = reply::encryption((status, input), plaintext, aad);
        let decrypted = reply::decryption((status, input), Sealed::parse(&stored).unwrap());
        for result in [
            reply::health((status, input)),
            reply::metadata((status, input)),
            encrypted.map(|stored| assert!(Sealed::parse(&stored).is_some())),
            decrypted.map(|opened| assert_eq!(opened.len(), plaintext.len())),
        ] {
            match result {
                Ok(()) => assert_eq!(status, 200),
                Err(failure) => assert!(!failure.to_string().contains("QUOTED")),
            }
        }
    }
}
