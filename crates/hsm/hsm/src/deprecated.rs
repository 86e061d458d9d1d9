//! The names of earlier releases.

use casemate_protocol::Error;
use casemate_protocol::messages::Seat;

use crate::apply::Applier;
use crate::entropy::Time;
use crate::handlers::backup::empty_module::EmptyModuleReply;
use crate::handlers::members::witness::Witness;
use crate::runtime::daemon_status::DaemonStatus;
use crate::runtime::key_use_counts::ReportScope;
use crate::runtime::outcome::Proposal;
use crate::runtime::reader::Reader;
use crate::validator::Validator;

/// See [`Validator`].
#[deprecated(since = "0.4.0", note = "use `Validator`")]
pub type Examiner = Validator;

/// See [`DaemonStatus`].
#[deprecated(since = "0.4.0", note = "use `DaemonStatus`")]
pub type Surroundings = DaemonStatus;

/// See [`EmptyModuleReply`].
#[deprecated(since = "0.4.0", note = "use `EmptyModuleReply`")]
pub type Taken = EmptyModuleReply;

/// See [`ReportScope`].
#[deprecated(since = "0.4.0", note = "use `ReportScope`")]
pub type Which = ReportScope;

impl Applier {
    /// See [`Self::validator`].
    #[deprecated(since = "0.4.0", note = "use `validator`")]
    #[must_use]
    pub fn examiner(&self) -> Validator {
        self.validator()
    }
}

impl Reader {
    /// See [`Self::report_usage`].
    #[deprecated(since = "0.4.0", note = "use `report_usage`")]
    pub fn report_tallies(&self, now: Time, which: ReportScope) -> Option<Proposal> {
        self.report_usage(now, which)
    }

    /// See [`Self::has_reported_usage`].
    #[deprecated(since = "0.4.0", note = "use `has_reported_usage`")]
    #[must_use]
    pub fn has_reported_tallies(&self) -> bool {
        self.has_reported_usage()
    }
}

impl Validator {
    /// See [`Self::admitted_identity`].
    #[deprecated(since = "0.4.0", note = "use `admitted_identity`")]
    #[must_use]
    pub fn lets_in(&self, entry: &[u8]) -> Option<[u8; 32]> {
        self.admitted_identity(entry)
    }
}

impl Witness {
    /// See [`Self::set_seat`].
    ///
    /// # Errors
    /// As [`Self::set_seat`].
    #[deprecated(since = "0.4.0", note = "use `set_seat`")]
    pub fn sit(&mut self, seat: Seat) -> Result<(), Error> {
        self.set_seat(seat)
    }
}
