//! Framing on the peer port.
//!
//! ```text
//! length (u32 BE, of the payload) ‖ kind (u8) ‖ sequence (u64 BE) ‖ payload
//! ```
//!
//! Payloads are protobuf ([`casemate_protocol::messages`]) or, for Raft, the cluster crate's encoding.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Far above the size of a batch of entries or a snapshot piece.
pub(super) const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The limit before authentication, for a hello or a join request.
pub(super) const ANONYMOUS_BYTES_MAX: usize = 32 << 10;
const HEADER_BYTES: usize = 13;
/// The most that is allocated before payload bytes arrive.
const PREALLOCATION_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Each side's first message.
    Hello = 1,
    Request = 2,
    Reply = 3,
    /// A join request, or its reply.
    Join = 4,
    /// The sender's process ID and disk version, sent before the next request or reply after a change.
    Standing = 5,
}

impl Kind {
    fn from_number(number: u8) -> Option<Self> {
        [Self::Hello, Self::Request, Self::Reply, Self::Join, Self::Standing]
            .into_iter()
            .find(|kind| *kind as u8 == number)
    }
}

pub(super) struct Message {
    pub(super) kind: Kind,
    pub(super) sequence: u64,
    pub(super) payload: Vec<u8>,
}

fn invalid(cause: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

/// Reads one message of at most `bytes_max`. Returns `None` at the end of the stream.
pub(super) async fn read<S: AsyncRead + Unpin>(
    stream: &mut S,
    bytes_max: usize,
) -> io::Result<Option<Message>> {
    let Some(announced) = read_header(stream, bytes_max).await? else { return Ok(None) };
    read_payload(stream, announced).await.map(Some)
}

/// A header whose payload has not been read yet.
#[derive(Clone, Copy)]
pub(super) struct Announced {
    kind: Kind,
    sequence: u64,
    /// The payload's length.
    pub(super) length: usize,
}

/// Reads a header for a payload of at most `bytes_max`. Returns `None` at the end of the stream.
pub(super) async fn read_header<S: AsyncRead + Unpin>(
    stream: &mut S,
    bytes_max: usize,
) -> io::Result<Option<Announced>> {
    let mut header = [0; HEADER_BYTES];
    if stream.read(&mut header[..1]).await? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut header[1..]).await?;
    let [l0, l1, l2, l3, kind, sequence @ ..] = header;
    let length = usize::try_from(u32::from_be_bytes([l0, l1, l2, l3])).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(invalid("a message is larger than allowed"));
    }
    let kind = Kind::from_number(kind).ok_or_else(|| invalid("a message of an unknown kind"))?;
    Ok(Some(Announced { kind, sequence: u64::from_be_bytes(sequence), length }))
}

pub(super) async fn read_payload<S: AsyncRead + Unpin>(
    stream: &mut S,
    Announced { kind, sequence, length }: Announced,
) -> io::Result<Message> {
    // Allocate for the bytes that arrive, not for the announced length.
    let mut payload = Vec::with_capacity(length.min(PREALLOCATION_MAX));
    let announced = u64::try_from(length).unwrap_or(u64::MAX);
    stream.take(announced).read_to_end(&mut payload).await?;
    if payload.len() != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Message { kind, sequence, payload })
}

/// Writes one message; the caller flushes.
pub(super) async fn write<S: AsyncWrite + Unpin>(
    stream: &mut S,
    message: &Message,
) -> io::Result<()> {
    crate::self_tests::permit_output()?;
    let too_large = || invalid("a message is larger than allowed");
    if message.payload.len() > MESSAGE_BYTES_MAX {
        return Err(too_large());
    }
    let length = u32::try_from(message.payload.len()).map_err(|_error| too_large())?;
    let mut header = Vec::with_capacity(HEADER_BYTES);
    header.extend_from_slice(&length.to_be_bytes());
    header.push(message.kind as u8);
    header.extend_from_slice(&message.sequence.to_be_bytes());
    stream.write_all(&header).await?;
    stream.write_all(&message.payload).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    fn encoded(kind: Kind, payload: Vec<u8>) -> Vec<u8> {
        let mut bytes = Vec::new();
        block_on(write(&mut bytes, &Message { kind, sequence: 7, payload })).unwrap();
        bytes
    }

    #[test]
    fn a_message_is_read_as_it_was_written() {
        for kind in [Kind::Hello, Kind::Request, Kind::Reply, Kind::Join, Kind::Standing] {
            let bytes = encoded(kind, b"pebble".to_vec());
            let read = block_on(read(&mut bytes.as_slice(), 6)).unwrap().unwrap();
            assert_eq!(
                (read.kind, read.sequence, read.payload.as_slice()),
                (kind, 7, &b"pebble"[..])
            );
        }
        assert!(block_on(read(&mut &b""[..], 6)).unwrap().is_none());
    }

    #[test]
    fn truncated_oversized_and_unknown_messages_are_errors() {
        let whole = encoded(Kind::Hello, b"pebble".to_vec());
        for length in 1..whole.len() {
            assert!(block_on(read(&mut &whole[..length], 6)).is_err(), "{length}");
        }
        assert!(block_on(read(&mut whole.as_slice(), 5)).is_err());
        let mut unknown = whole;
        unknown[4] = 9;
        assert!(block_on(read(&mut unknown.as_slice(), 6)).is_err());
        let announced = [&u32::MAX.to_be_bytes()[..], &[1; 9]].concat();
        assert!(block_on(read(&mut announced.as_slice(), MESSAGE_BYTES_MAX)).is_err());
        let mut out = Vec::new();
        let payload = vec![0; MESSAGE_BYTES_MAX + 1];
        let message = Message { kind: Kind::Request, sequence: 1, payload };
        assert!(block_on(write(&mut out, &message)).is_err() && out.is_empty());
    }
}
