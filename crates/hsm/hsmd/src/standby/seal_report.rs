//! Passes on what the machine says about its seal. A machine without a front end has no other way
//! to tell the operator.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use casemate_protocol::messages::host::SEAL_REPORT_FILE;
use casemate_protocol::messages::{Answer, Data, Reply};

const BYTES_MAX: usize = 32 << 10;

/// It has no file on a machine without a seal.
pub(super) struct SealReport(Option<File>);

impl SealReport {
    pub(super) fn open() -> Self {
        Self(File::open(SEAL_REPORT_FILE).ok())
    }

    pub(super) fn reply(&self) -> Reply {
        let mut report = vec![0; BYTES_MAX];
        let length = self.0.as_ref().and_then(|file| file.read_at(&mut report, 0).ok());
        report.truncate(length.unwrap_or_default());
        Reply::new(Answer::Data(Data { data: report.into(), ..Data::default() }))
    }
}
