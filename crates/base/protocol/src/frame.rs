//! Message framing on a connection.
//!
//! ```text
//!  0        4       5            13
//! ├────────┼───────┼────────────┼──────────── …
//! │ length │ flags │ sequence   │ payload (length bytes)
//! │ u32 BE │       │ u64 BE     │
//! ```
//!
//! A message larger than [`limits::FRAME_BYTES_MAX`] is split into fragments with the same sequence number, and all but
//! the last carry [`MORE`]. The sequence number counts a client instance's requests. A reply repeats it, so replies may
//! arrive in any order. Sequence 0 is each side's hello.

use std::io;

use prost::Message;

use crate::error::Error;
use crate::limits;

/// Bytes before the payload.
pub const HEADER_BYTES: usize = 13;
/// The flag of every fragment but the last.
pub const MORE: u8 = 1;

/// A frame's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The payload's length.
    pub length: usize,
    /// Whether another fragment follows.
    pub more: bool,
    /// The request's number; 0 for the hello.
    pub sequence: u64,
}

impl Header {
    /// Reads a header, and checks it before anything is allocated.
    ///
    /// # Errors
    /// [`Error::FrameTooLarge`], or [`Error::Malformed`] if a flag is unknown or a fragment is empty.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Self, Error> {
        let [l0, l1, l2, l3, flags, sequence @ ..] = *bytes;
        let length = usize::try_from(u32::from_be_bytes([l0, l1, l2, l3]))
            .map_err(|_error: std::num::TryFromIntError| Error::FrameTooLarge)?;
        if length > limits::FRAME_BYTES_MAX {
            return Err(Error::FrameTooLarge);
        }

        let more = flags == MORE;
        if (flags & !MORE) != 0 || (more && length == 0) {
            return Err(Error::Malformed);
        }

        Ok(Self { length, more, sequence: u64::from_be_bytes(sequence) })
    }

    /// Writes a header.
    ///
    /// # Errors
    /// [`Error::FrameTooLarge`].
    pub fn encode(self) -> Result<[u8; HEADER_BYTES], Error> {
        if self.length > limits::FRAME_BYTES_MAX {
            return Err(Error::FrameTooLarge);
        }
        let length = u32::try_from(self.length)
            .map_err(|_error: std::num::TryFromIntError| Error::FrameTooLarge)?;

        let mut bytes = [0; HEADER_BYTES];
        let (front, sequence) = bytes.split_at_mut(5);
        let (front, flags) = front.split_at_mut(4);
        front.copy_from_slice(&length.to_be_bytes());
        flags.fill(if self.more { MORE } else { 0 });
        sequence.copy_from_slice(&self.sequence.to_be_bytes());
        Ok(bytes)
    }
}

/// Appends a message to `out`, in as many frames as it needs.
///
/// # Errors
/// [`Error::MessageTooLarge`] beyond [`limits::MESSAGE_BYTES_MAX`]; `out` is then unchanged.
pub fn write(out: &mut Vec<u8>, sequence: u64, message: &[u8]) -> Result<(), Error> {
    if message.len() > limits::MESSAGE_BYTES_MAX {
        return Err(Error::MessageTooLarge);
    }

    let mut rest = message;
    loop {
        let (payload, after) = rest.split_at(rest.len().min(limits::FRAME_BYTES_MAX));
        let header = Header { length: payload.len(), more: !after.is_empty(), sequence };
        out.extend_from_slice(&header.encode()?);
        out.extend_from_slice(payload);

        if after.is_empty() {
            return Ok(());
        }
        rest = after;
    }
}

/// Returns the length of the frames of a message with `length` bytes.
#[must_use]
pub const fn framed_len(length: usize) -> usize {
    let frames = if length == 0 { 1 } else { length.div_ceil(limits::FRAME_BYTES_MAX) };
    length.saturating_add(frames.saturating_mul(HEADER_BYTES))
}

/// Like [`write()`], but encodes the message straight into `out`, which does not grow if it has space for [`framed_len`].
///
/// # Errors
/// As [`write()`].
pub fn encode(out: &mut Vec<u8>, sequence: u64, message: &impl Message) -> Result<(), Error> {
    let length = message.encoded_len();
    if length > limits::MESSAGE_BYTES_MAX {
        return Err(Error::MessageTooLarge);
    }

    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    message.encode_raw(out);
    out.resize(start.saturating_add(framed_len(length)), 0);
    insert_headers(out.get_mut(start..).ok_or(Error::Internal)?, sequence, length)
}

/// Turns a blank header, a message of `length` bytes, and space for the further headers into frames. The fragments move
/// to their places from the last to the first, which stays where it is.
fn insert_headers(frames: &mut [u8], sequence: u64, length: usize) -> Result<(), Error> {
    for number in (0..length.div_ceil(limits::FRAME_BYTES_MAX).max(1)).rev() {
        let offset = number.saturating_mul(limits::FRAME_BYTES_MAX);
        let rest = length.saturating_sub(offset);
        let length = rest.min(limits::FRAME_BYTES_MAX);
        let header = Header { length, more: rest > length, sequence }.encode()?;

        let from = offset.saturating_add(HEADER_BYTES);
        let to = from.saturating_add(number.saturating_mul(HEADER_BYTES));
        if to != from {
            frames.copy_within(from..from.saturating_add(length), to);
        }
        let place = frames.get_mut(to.saturating_sub(HEADER_BYTES)..to).ok_or(Error::Internal)?;
        place.copy_from_slice(&header);
    }
    Ok(())
}

/// Returns the capacity for a message whose first fragment has this length. Data of exactly one frame is common, and
/// leaves only the message's other fields for the second fragment, for which the buffer should not have to double.
#[must_use]
pub const fn first_capacity(length: usize, more: bool) -> usize {
    if more { length.saturating_add(length / 256) } else { length }
}

/// A frame at the start of some input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The header.
    pub header: Header,
    /// The payload.
    pub payload: &'a [u8],
    /// The frame's total length.
    pub taken: usize,
}

/// Reads the first frame of `input`, or `None` if it is incomplete.
///
/// # Errors
/// As [`Header::decode`].
pub fn read(input: &[u8]) -> Result<Option<Frame<'_>>, Error> {
    let Some((header, rest)) = input.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let header = Header::decode(header)?;
    let Some(payload) = rest.get(..header.length) else { return Ok(None) };
    Ok(Some(Frame { header, payload, taken: HEADER_BYTES.saturating_add(header.length) }))
}

/// Reads one message and its sequence number from a blocking stream that does not interleave messages.
///
/// # Errors
/// The stream's error, or a malformed frame, or a message above `limit` bytes.
pub fn read_message(stream: &mut impl io::Read, limit: usize) -> io::Result<(u64, Vec<u8>)> {
    let mut message = Vec::new();
    loop {
        let mut header = [0; HEADER_BYTES];
        stream.read_exact(&mut header)?;
        let header = Header::decode(&header).map_err(io::Error::other)?;

        // Check the limit before the buffer grows, because the peer chooses the length.
        let start = message.len();
        let end = message.len().saturating_add(header.length);
        if end > limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        message.resize(end, 0);
        stream.read_exact(message.split_at_mut(start).1)?;
        if !header.more {
            return Ok((header.sequence, message));
        }
    }
}

/// Writes one message to a blocking stream.
///
/// # Errors
/// The stream's error, or a message that is too large.
pub fn write_message(stream: &mut impl io::Write, sequence: u64, message: &[u8]) -> io::Result<()> {
    let mut frames = Vec::new();
    write(&mut frames, sequence, message).map_err(io::Error::other)?;
    stream.write_all(&frames)?;
    stream.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{prop_assert_eq, proptest};

    proptest! {
        #[test]
        fn frames_read_back(sequence: u64, message: Vec<u8>) {
            let mut out = Vec::new();
            write(&mut out, sequence, &message).unwrap();
            let Frame { header, payload, taken } = read(&out).unwrap().unwrap();
            prop_assert_eq!(header, Header { length: message.len(), more: false, sequence });
            prop_assert_eq!(payload, &message[..]);
            prop_assert_eq!(taken, out.len());
            out.pop();
            prop_assert_eq!(read(&out).unwrap(), None);
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(input: Vec<u8>) {
            let read = read(&input);
            prop_assert_eq!(read.is_ok_and(|frame| frame.is_some_and(|frame| frame.taken > input.len())), false);
        }
    }

    #[test]
    fn a_frame_of_one_byte_more_than_the_limit_is_refused() {
        let header = |length: usize| Header { length, more: false, sequence: 1 };
        assert!(header(limits::FRAME_BYTES_MAX).encode().is_ok());
        assert_eq!(header(limits::FRAME_BYTES_MAX + 1).encode(), Err(Error::FrameTooLarge));
        let mut bytes = header(limits::FRAME_BYTES_MAX).encode().unwrap();
        bytes[3] = 1;
        assert_eq!(Header::decode(&bytes), Err(Error::FrameTooLarge));
    }

    #[test]
    fn a_large_message_is_fragmented() {
        let message = vec![7; limits::FRAME_BYTES_MAX * 2 + 5];
        let mut out = Vec::new();
        write(&mut out, 9, &message).unwrap();
        let mut rest = &out[..];
        let mut whole = Vec::new();
        let mut more = Vec::new();
        while let Some(Frame { header, payload, taken }) = read(rest).unwrap() {
            whole.extend_from_slice(payload);
            more.push(header.more);
            rest = &rest[taken..];
        }
        assert_eq!(whole, message);
        assert_eq!(more, [true, true, false]);
        assert_eq!(
            write(&mut out, 9, &vec![0; limits::MESSAGE_BYTES_MAX + 1]),
            Err(Error::MessageTooLarge)
        );
    }

    #[test]
    fn unknown_flags_and_empty_fragments_are_refused() {
        let mut bytes = Header { length: 1, more: false, sequence: 1 }.encode().unwrap();
        bytes[4] = 2;
        assert_eq!(Header::decode(&bytes), Err(Error::Malformed));
        let empty = Header { length: 0, more: true, sequence: 1 }.encode().unwrap();
        assert_eq!(Header::decode(&empty), Err(Error::Malformed));
    }
}
