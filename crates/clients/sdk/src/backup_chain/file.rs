//! Splits a file into the links that it concatenates.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

use casemate_client::backup::MAGIC;

use super::error::Fault;

const LENGTH_BYTES: usize = 4;

/// Reads like a file with one link, until [`Self::next_link`] is called.
pub(super) struct LinkFile<R> {
    file: BufReader<R>,
    /// Bytes that remain of the current magic or record.
    remaining: usize,
    /// The bytes read so far of the next record's length.
    length: Vec<u8>,
    failure: Option<io::Error>,
}

impl<R: Read> LinkFile<R> {
    pub(super) fn new(file: R) -> Self {
        Self {
            file: BufReader::new(file),
            remaining: MAGIC.len(),
            length: Vec::new(),
            failure: None,
        }
    }

    /// Moves on from a link that was read to its end. Returns whether another follows.
    pub(super) fn next_link(&mut self) -> io::Result<bool> {
        self.remaining = MAGIC.len();
        Ok(!self.file.fill_buf()?.is_empty())
    }

    /// Replaces `fault` by the storage's failure, if that caused it.
    pub(super) fn explain(&mut self, fault: Fault) -> Fault {
        self.failure.take().map_or(fault, Fault::Unreadable)
    }

    fn read_link(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.remaining > 0 {
            let wanted = self.remaining.min(buffer.len());
            let read = self.file.read(&mut buffer[..wanted])?;
            self.remaining -= read;
            return Ok(read);
        }
        // A record is shorter than 16 MiB, so its length starts with a zero, unlike the magic.
        if self.length.is_empty() && self.file.fill_buf()?.first().is_some_and(|byte| *byte != 0) {
            return Ok(0);
        }
        let wanted = (LENGTH_BYTES - self.length.len()).min(buffer.len());
        let read = self.file.read(&mut buffer[..wanted])?;
        self.length.extend_from_slice(&buffer[..read]);
        if let Ok(length) = self.length.as_slice().try_into() {
            self.remaining =
                usize::try_from(u32::from_be_bytes(length)).map_err(io::Error::other)?;
            self.length.clear();
        }
        Ok(read)
    }
}

impl<R: Read> Read for LinkFile<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_link(buffer).map_err(|error| {
            let kind = error.kind();
            if kind != ErrorKind::Interrupted {
                self.failure = Some(error);
            }
            kind.into()
        })
    }
}
