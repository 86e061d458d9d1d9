//! Encodes requests into a connection's queue.

use casemate_crypto::Wiped;
use casemate_protocol::messages::Request;
use casemate_protocol::{Error, frame, limits};
use prost::Message as _;

/// Appends a request's frames.
pub(super) fn append(queue: &mut Wiped, sequence: u64, request: &Request) -> Result<(), Error> {
    let length = request.encoded_len();
    if length > limits::MESSAGE_BYTES_MAX {
        return Err(Error::MessageTooLarge);
    }
    reserve(queue, frame::framed_len(length));
    frame::encode(queue, sequence, request)
}

/// Grows without `realloc`, which would free the earlier content unwiped.
pub(super) fn reserve(queue: &mut Wiped, additional: usize) {
    let needed = queue.len() + additional;
    if needed > queue.capacity() {
        let mut larger = Vec::with_capacity(needed.max(queue.capacity() * 2));
        larger.extend_from_slice(queue);
        *queue = larger.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_around_the_size_of_a_frame_are_framed_as_the_protocol_says() {
        let (mut queue, mut expected) = (Wiped::default(), Vec::new());
        let around = limits::FRAME_BYTES_MAX - 8..limits::FRAME_BYTES_MAX + 2;
        for (sequence, length) in (1..).zip([0, 100, 3 << 20].into_iter().chain(around)) {
            let pattern: Vec<u8> = (0..=250).collect();
            let mut seen = pattern.repeat(length / pattern.len() + 1);
            seen.truncate(length);
            let request = Request { seen, ..Request::default() };
            append(&mut queue, sequence, &request).unwrap();
            frame::write(&mut expected, sequence, &request.encode_to_vec()).unwrap();
        }
        assert!(*queue == expected);
    }
}
