//! Exports the audit logs to files that can be verified offline.

mod file;
mod follower;
mod line;

pub use file::{AuditFile, Log};
pub use follower::{AuditEntries, AuditFollower};

use casemate_client::ClientError;
use casemate_protocol::Error;
use casemate_protocol::messages::Answer;

use super::connection::{Admin, trust_of};
use super::error::AdminError;

impl Admin {
    /// Appends the entries that `file` lacks, and returns their number.
    ///
    /// # Errors
    /// If the caller may not read the log, or the log does not continue where the file ends.
    pub fn export_audit_log(&self, file: &mut AuditFile) -> Result<u64, AdminError> {
        let trust = trust_of(self.config())?;
        let is_tracked = !self.raw_status()?.audit_logs.is_empty();
        if file.log() == Log::Logins && !is_tracked {
            return Err(ClientError::Refused(Error::FeatureLevel).into());
        }
        let before = file.last();
        loop {
            let Answer::AuditLog(page) = self.call(file.next_request())? else {
                return Err(AdminError::UNEXPECTED);
            };
            file.add(&page, trust)?;
            if page.entries.is_empty() {
                file.sync()?;
                // The export itself has succeeded. If the cluster cannot record that, its status keeps warning.
                let _recorded =
                    is_tracked && self.call(file.log().acknowledgement(file.last())).is_ok();
                return Ok(file.last().saturating_sub(before.max(file.first() - 1)));
            }
        }
    }
}
