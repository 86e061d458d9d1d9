//! Decrypts what an HSM sends.

use std::io::{self, BufRead as _, Read as _};

use casemate_crypto::wipe;
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Reply};
use prost::Message as _;
use rustls::ClientConnection;

/// The header, content type and tag of a TLS 1.3 record. An HSM adds no padding.
const RECORD_OVERHEAD_BYTES: usize = 22;

/// Returns the HSM's reason for closing the connection, if the message is an error.
pub(crate) fn close_reason(message: &[u8]) -> Option<Error> {
    match Reply::decode(message).ok()?.answer? {
        Answer::Error(error) => Some(error.into()),
        _ => None,
    }
}

/// Feeds received bytes to TLS, and appends the plaintext to `input`.
pub(crate) fn decrypt(
    tls: &mut ClientConnection,
    received: &mut &[u8],
    input: &mut Vec<u8>,
) -> io::Result<()> {
    let fed = tls.read_tls(received)?;
    let state = tls.process_new_packets().map_err(io::Error::other)?;
    let length = state.plaintext_bytes_to_read();
    take(tls, input, length)?;
    if length > 0 {
        // The decrypted records consist of what was fed, and of at most one record that had begun earlier.
        let bytes_max = fed + length + RECORD_OVERHEAD_BYTES;
        drop(tls.read_tls(&mut wipe::Reader { bytes_max }));
    }
    Ok(())
}

fn take(tls: &mut ClientConnection, input: &mut Vec<u8>, length: usize) -> io::Result<()> {
    if length == 0 {
        // A read of zero bytes means that the peer closed the connection.
        return match tls.reader().read(&mut [0; 1]) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(_) => Ok(()),
        };
    }
    input.reserve(length);
    let mut reader = tls.reader();
    while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
        let taken = chunk.len();
        input.extend_from_slice(chunk);
        reader.consume(taken);
    }
    Ok(())
}
