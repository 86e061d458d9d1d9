//! The URI of a sealing device's key, and the messages of the daemon's PKCS#11 helper.

use casemate_device_key::{KeyUri, Message, Reply, Request};

/// A URI names a key and carries no PIN, and each message has one encoding.
pub fn device_key(input: &[u8]) {
    match String::from_utf8_lossy(input).parse::<KeyUri>() {
        Ok(uri) => {
            assert!(uri.label.is_some() || uri.id.is_some());
            assert!(!uri.as_str().contains(";pin-value=") && !uri.as_str().contains("?pin-value="));
            assert_eq!(uri.as_str().parse(), Ok(uri.clone()));
        }
        Err(error) => assert!(!error.to_string().contains(char::is_control)),
    }
    round_trip::<Request>(input);
    round_trip::<Reply>(input);
}

fn round_trip<M: Message>(input: &[u8]) {
    if let Ok(message) = M::receive(input) {
        let mut encoded = Vec::new();
        message.send(&mut encoded).unwrap();
        assert!(input.starts_with(&encoded));
    }
}
