//! Reads an audit log as it grows.

use casemate_client::audit::Chain;
use casemate_protocol::messages::Answer;

use super::file::Log;
use super::line::Line;
use crate::admin::connection::{Admin, trust_of};
use crate::admin::error::AdminError;

/// A position in an audit log.
#[derive(Debug)]
pub struct AuditFollower {
    log: Log,
    last: u64,
    /// The chain's head after `last`, once it has been seen.
    head: Option<[u8; 32]>,
}

/// Consecutive entries whose signature has been verified.
#[derive(Debug)]
#[non_exhaustive]
pub struct AuditEntries {
    /// How many entries before these were overwritten before they could be read.
    pub lost: u64,
    /// One JSON object for each entry, as in an export.
    pub lines: Vec<String>,
}

impl AuditFollower {
    /// Starts after the entry with the number `last`; 0 is the start of the log.
    #[must_use]
    pub const fn new(log: Log, last: u64) -> Self {
        Self { log, last, head: None }
    }

    /// Returns the next entries, if there are any. After an error the position is unchanged.
    ///
    /// # Errors
    /// If the caller may not read the log, or the log no longer continues from this position.
    pub fn next(&mut self, admin: &Admin) -> Result<AuditEntries, AdminError> {
        let Answer::AuditLog(page) = admin.call(self.log.ask(self.last))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let (Ok(before), Some(head)) = (page.before.as_slice().try_into(), &page.head) else {
            return Err(AdminError::UNEXPECTED);
        };
        let number = page.entries.first().map_or(head.number, |it| it.number.saturating_sub(1));
        if number < self.last || number == self.last && self.head.is_some_and(|it| it != before) {
            return Err(AdminError::Conflict(format!(
                "the log does not continue after entry {}: the number is wrong, or the cluster was restored from an older backup",
                self.last
            )));
        }
        let (mut chain, trust) = (Chain { number, head: before }, trust_of(admin.config())?);
        let verified = page.entries.iter().try_for_each(|entry| chain.add(entry));
        verified
            .and_then(|()| chain.confirm(head, trust))
            .map_err(|cause| AdminError::Invalid(cause.to_string()))?;
        let lost = number - self.last;
        (self.last, self.head) = (chain.number, Some(chain.head));
        let lines = page.entries.into_iter().map(|entry| Line::Entry(entry).write().to_string());
        Ok(AuditEntries { lost, lines: lines.collect() })
    }

    /// Records in the cluster that the entries returned so far have been exported.
    ///
    /// # Errors
    /// If the cluster does not accept the write.
    pub fn acknowledge(&self, admin: &Admin) -> Result<(), AdminError> {
        admin.call(self.log.acknowledgement(self.last)).map(drop)
    }
}
