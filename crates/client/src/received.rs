//! Decrypts what an HSM sends.

use std::io::{self, BufRead as _, Read as _};

use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Reply};
use prost::Message as _;
use rustls::ClientConnection;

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
    tls.read_tls(received)?;
    let state = tls.process_new_packets().map_err(io::Error::other)?;
    take(tls, input, state.plaintext_bytes_to_read())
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
