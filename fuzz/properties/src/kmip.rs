//! The TTLV parser, the message envelope and the attributes of KMIP.

use casemate_kmip::{
    HEADER_BYTES, Rejection, limits, message_length, read_payload, reencode, refuse,
};

/// What decodes encodes to the same bytes, apart from padding. Any input gets a well-formed reply.
pub fn ttlv(input: &[u8]) {
    if let Some(encoded) = reencode(input) {
        assert_eq!(encoded.len(), input.len());
        assert!(encoded.iter().zip(input).all(|(ours, theirs)| ours == theirs || *ours == 0));
        assert_eq!(reencode(&encoded).unwrap(), encoded);
    }
    assert_eq!(read_payload(input).unwrap_or(0), 0, "KMIP 2 changes an attribute");
    let reply = refuse(input, Rejection::UnknownCertificate);
    assert_eq!(reencode(&reply.bytes).unwrap(), *reply.bytes);
    assert!((1..=limits::BATCH_ITEMS_MAX).contains(&reply.events.len()));
    assert!(reply.events.iter().all(|event| event.result != "Success"));
    if reply.events[0].result != "InvalidMessage" {
        let header = input.first_chunk::<HEADER_BYTES>().unwrap();
        assert_eq!(message_length(header).ok(), Some(input.len()));
    }
}
