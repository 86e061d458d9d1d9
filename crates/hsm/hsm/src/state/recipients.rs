//! Snapshot encoding of the backup recipients.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::messages::Recipient;
use prost::Message as _;

/// Writes nothing if there are none.
pub(crate) fn encode(recipients: &[Recipient], writer: &mut Writer) {
    if recipients.is_empty() {
        return;
    }
    writer.u32(u32::try_from(recipients.len()).unwrap_or(u32::MAX));
    for recipient in recipients {
        writer.bytes(&recipient.encode_to_vec());
    }
}

pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Vec<Recipient>, CanonicalError> {
    let read = |bytes: &[u8]| {
        Recipient::decode(bytes).map_err(|_error: prost::DecodeError| CanonicalError::Value)
    };
    (0..reader.u32()?).map(|_| read(reader.bytes()?)).collect()
}
