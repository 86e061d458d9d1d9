//! Turns the files of a chain into the requests that an empty HSM takes.

use std::io::{self, Read};

use casemate_client::backup::{BackupError, Records};
use casemate_protocol::messages::{BackupEnd, Restore};
use prost::Message as _;

use super::error::{ChainError, Fault};
use super::file::LinkFile;
use super::link::Link;

/// Holds each record back until it is known whether another follows.
struct Upload<F> {
    send: F,
    held: Option<(u64, Restore)>,
    last: Option<Link>,
}

enum Failure<E> {
    Link(Fault),
    Send(E),
}

impl<E> From<BackupError> for Failure<E> {
    fn from(error: BackupError) -> Self {
        Self::Link(error.into())
    }
}

impl<E, F: FnMut(u64, Restore) -> Result<(), E>> Upload<F> {
    fn push(&mut self, sequence: u64, record: Vec<u8>) -> Result<(), Failure<E>> {
        let piece = self.held.as_ref().map_or(0, |(_, held)| held.piece + 1);
        match self.held.replace((sequence, Restore { piece, record, ..Restore::default() })) {
            Some((sequence, held)) => (self.send)(sequence, held).map_err(Failure::Send),
            None => Ok(()),
        }
    }

    fn link(&mut self, file: impl Read) -> Result<(), Failure<E>> {
        let mut records = Records::open(file)?;
        let link = Link::from_header(records.next().ok_or(BackupError::Damaged)??)?;
        link.check_follows(self.last.as_ref()).map_err(Failure::Link)?;
        self.push(link.sequence(), link.header().to_vec())?;
        let mut count = 0_u64;
        for record in records {
            self.push(link.sequence(), record?)?;
            count += 1;
        }
        // The HSM would notice a truncation only in the next link.
        let end = self.held.as_ref().and_then(|(_, held)| BackupEnd::decode(&*held.record).ok());
        if end.is_none_or(|end| Some(end.pieces) != count.checked_sub(1)) {
            return Err(BackupError::Damaged.into());
        }
        self.last = Some(link);
        Ok(())
    }

    fn error(&self, fault: Fault) -> ChainError {
        ChainError { sequence: Link::sequence_after(self.last.as_ref()), fault }
    }
}

/// Calls `send` with each record up to the link `until`, and the position of the record's link.
pub(crate) fn for_each_record<R: Read, E: From<ChainError>>(
    files: impl IntoIterator<Item = io::Result<R>>,
    until: Option<u64>,
    send: impl FnMut(u64, Restore) -> Result<(), E>,
) -> Result<(), E> {
    let mut upload = Upload { send, held: None, last: None };
    'files: for file in files {
        let mut file = LinkFile::new(file.map_err(|cause| upload.error(cause.into()))?);
        loop {
            match upload.link(&mut file) {
                Ok(()) => {}
                Err(Failure::Link(fault)) => return Err(upload.error(file.explain(fault)).into()),
                Err(Failure::Send(error)) => return Err(error),
            }
            if upload.last.as_ref().map(Link::sequence) == until {
                break 'files;
            }
            if !file.next_link().map_err(|cause| upload.error(cause.into()))? {
                break;
            }
        }
    }
    let held = upload.held.take();
    let (sequence, held) = held.ok_or_else(|| upload.error(BackupError::Damaged.into()))?;
    (upload.send)(sequence, Restore { last: true, ..held })
}
