//! Framing, encrypting and flushing replies, within the memory budget.

use std::io;

use casemate_protocol::messages::Reply;
use casemate_protocol::{Error, frame};
use prost::Message as _;

use super::{Connection, MEMORY_MS, Stage};

fn reply_error(error: Error) -> Vec<u8> {
    Reply::error(error).encode_to_vec()
}

impl Connection {
    /// Takes the reply, so that its data is freed before TLS needs as much memory again.
    pub(super) fn write_reply(&mut self, sequence: u64, reply: Reply) {
        let mut frames = Vec::with_capacity(frame::framed_len(reply.encoded_len()));
        let encoded = frame::encode(&mut frames, sequence, &reply);
        drop(reply);
        match encoded {
            Ok(()) => self.write_frames(sequence, frames),
            Err(error) => self.write(sequence, &reply_error(error)),
        }
    }

    pub(super) fn write(&mut self, sequence: u64, message: &[u8]) {
        let mut frames = Vec::with_capacity(message.len() + frame::HEADER_BYTES);
        let written = frame::write(&mut frames, sequence, message);
        let written =
            written.or_else(|error| frame::write(&mut frames, sequence, &reply_error(error)));
        if let Err(error) = written {
            tracing::error!(%error, "a reply cannot be framed");
            return;
        }
        self.write_frames(sequence, frames);
    }

    fn write_frames(&mut self, sequence: u64, mut frames: Vec<u8>) {
        let unsent = self.unsent.saturating_add(frames.len());
        if !self.unsent_held.resize(&self.memory, unsent) {
            // Over the memory budget: send a small error instead, so that the client retries.
            frames.clear();
            let busy = reply_error(Error::Busy(MEMORY_MS));
            if frame::write(&mut frames, sequence, &busy).is_err() {
                return;
            }
        }
        self.unsent = self.unsent.saturating_add(frames.len());
        if let Err(error) = io::Write::write_all(&mut self.session.writer(), &frames) {
            tracing::debug!(%error, "a reply could not be written");
        }
    }

    /// Sends buffered data. Returns whether the connection stays open.
    pub(crate) fn flush(&mut self) -> bool {
        while self.session.wants_write() {
            let _screened_before = casemate_crypto::self_test::await_outcome();
            match self.session.write_tls(&mut self.stream) {
                Ok(0) => return false,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        self.unsent = 0;
        // Shrinking always succeeds.
        self.unsent_held.resize(&self.memory, 0);
        !matches!(self.stage, Stage::Closing)
    }

    /// Sends `close_notify`, without blocking.
    pub(crate) fn send_close_notify(&mut self) {
        self.session.send_close_notify();
        self.flush();
    }
}
