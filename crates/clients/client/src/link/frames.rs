//! Encodes requests into a connection's queue.

use casemate_crypto::Wiped;
use casemate_protocol::frame::{self, HEADER_BYTES, Header};
use casemate_protocol::messages::Request;
use casemate_protocol::{Error, limits};
use prost::Message as _;

/// Appends a request's frames. One that fits a single frame is encoded in place.
pub(super) fn append(queue: &mut Wiped, sequence: u64, request: &Request) -> Result<(), Error> {
    let length = request.encoded_len();
    if length > limits::MESSAGE_BYTES_MAX {
        return Err(Error::MessageTooLarge);
    }
    reserve(queue, length + HEADER_BYTES * (1 + length / limits::FRAME_BYTES_MAX));
    let Ok(header) = (Header { length, more: false, sequence }).encode() else {
        return frame::write(queue, sequence, &Wiped::from(request.encode_to_vec()));
    };
    queue.extend_from_slice(&header);
    request.encode_raw(&mut **queue);
    Ok(())
}

/// Grows without `realloc`, which would free the earlier requests unwiped.
fn reserve(queue: &mut Wiped, additional: usize) {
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
        for (sequence, length) in (1..).zip([0, 100].into_iter().chain(around)) {
            let request = Request { seen: vec![7; length], ..Request::default() };
            append(&mut queue, sequence, &request).unwrap();
            frame::write(&mut expected, sequence, &request.encode_to_vec()).unwrap();
        }
        assert!(*queue == expected);
    }
}
