//! The access log: one line of JSON for each operation, written before its response is sent.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Timestamp, UnixSeconds};
use casemate_service::{Result, files};
use serde::Serialize;

use crate::limits::REJECTIONS_LOGGED_PER_SECOND;

/// One operation. It never holds plaintext, a key or a password.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Entry<'a> {
    pub(crate) interface: &'static str,
    pub(crate) peer: SocketAddr,
    pub(crate) operation: &'static str,
    pub(crate) result: &'static str,
    pub(crate) duration_us: u128,
    #[serde(flatten)]
    pub(crate) details: Details<'a>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub(crate) struct Details<'a> {
    /// Absent if the client is not authenticated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) common_name: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) certificate_sha256: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path_prefix: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) access_key_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) object: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request_metadata: Option<&'a casemate_xks::Metadata>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(flatten)]
    entry: &'a Entry<'a>,
}

pub(crate) struct AccessLog(Mutex<Output>);

struct Output {
    file: File,
    failing: bool,
    /// A second, and the lines about unauthenticated clients in it.
    rejections: (UnixSeconds, u32),
}

/// Opens the file, or else standard output.
pub(crate) fn open(path: Option<PathBuf>) -> Result<File> {
    match path {
        Some(path) => files::append(&path, files::PRIVATE),
        None => Ok(io::stdout().as_fd().try_clone_to_owned()?.into()),
    }
}

impl AccessLog {
    pub(crate) const fn new(file: File) -> Self {
        Self(Mutex::new(Output { file, failing: false, rejections: (UnixSeconds::EPOCH, 0) }))
    }

    fn output(&self) -> MutexGuard<'_, Output> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn replace(&self, file: File) {
        self.output().file = file;
    }

    /// Whether the latest write failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.output().failing
    }

    pub(crate) fn write(&self, entry: &Entry<'_>) -> io::Result<()> {
        let now = Timestamp::now();
        let time = format!("{}.{:03}Z", now.iso8601().trim_end_matches('Z'), now.0.0 % 1000);
        let mut line = Vec::with_capacity(1024);
        serde_json::to_writer(&mut line, &Line { time, entry })?;
        line.push(b'\n');
        let mut output = self.output();
        if entry.details.user.is_none() && !output.admits_rejection(now.seconds()) {
            return Ok(());
        }
        if output.failing {
            // The failed write may have left a part of its line.
            line.insert(0, b'\n');
        }
        let written = output.file.write_all(&line);
        if let (Err(error), false) = (&written, output.failing) {
            tracing::error!(%error, "cannot write the access log");
        }
        output.failing = written.is_err();
        written
    }
}

impl Output {
    fn admits_rejection(&mut self, second: UnixSeconds) -> bool {
        let count = if self.rejections.0 == second { self.rejections.1 } else { 0 };
        self.rejections = (second, count.saturating_add(1));
        count < REJECTIONS_LOGGED_PER_SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_are_bounded_in_each_second() {
        let log = AccessLog::new(open(None).unwrap());
        let admitted = |second| (0..100).filter(|_| log.output().admits_rejection(second)).count();
        assert_eq!(
            [admitted(UnixSeconds(1)), admitted(UnixSeconds(1)), admitted(UnixSeconds(2))],
            [10, 0, 10]
        );
    }
}
