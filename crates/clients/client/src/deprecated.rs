//! The names of earlier releases.

use std::time::{Duration, Instant};

use crate::core::{
    CallWatermark, ClientWatermark, HsmWatermark, Hsms, MembershipViews, ReplyVisibility,
    WriteWindow,
};
use crate::survey::{STATUS_TIMEOUT, Survey, Surveyed};

/// See [`HsmWatermark`].
#[deprecated(since = "0.4.0", note = "use `HsmWatermark`")]
pub type Told = HsmWatermark;

/// See [`ReplyVisibility`].
#[deprecated(since = "0.4.0", note = "use `ReplyVisibility`")]
pub type Shows = ReplyVisibility;

/// See [`ClientWatermark`].
#[deprecated(since = "0.4.0", note = "use `ClientWatermark`")]
pub type Seen = ClientWatermark;

/// See [`CallWatermark`].
#[deprecated(since = "0.4.0", note = "use `CallWatermark`")]
pub type Sight = CallWatermark;

/// See [`MembershipViews`].
#[deprecated(since = "0.4.0", note = "use `MembershipViews`")]
pub type Named = MembershipViews;

/// See [`WriteWindow`].
#[deprecated(since = "0.4.0", note = "use `WriteWindow`")]
pub type Changes = WriteWindow;

/// See [`STATUS_TIMEOUT`].
#[deprecated(since = "0.4.0", note = "use `STATUS_TIMEOUT`")]
pub const PATIENCE: Duration = STATUS_TIMEOUT;

impl Hsms {
    /// See [`Self::schedule_health_check`].
    #[deprecated(since = "0.4.0", note = "use `schedule_health_check`")]
    pub fn see_to(&self, hsm: usize, at: Instant) {
        self.schedule_health_check(hsm, at);
    }

    /// See [`Self::mark_ready`].
    #[deprecated(since = "0.4.0", note = "use `mark_ready`")]
    pub fn came(&self, hsm: usize, now: Instant) {
        self.mark_ready(hsm, now);
    }

    /// See [`Self::mark_suspect`].
    #[deprecated(since = "0.4.0", note = "use `mark_suspect`")]
    pub fn doubt(&self, hsm: usize, check_at: Instant) {
        self.mark_suspect(hsm, check_at);
    }

    /// See [`Self::is_suspect`].
    #[deprecated(since = "0.4.0", note = "use `is_suspect`")]
    #[must_use]
    pub fn is_doubted(&self, hsm: usize) -> bool {
        self.is_suspect(hsm)
    }

    /// See [`Self::probe_next`].
    #[deprecated(since = "0.4.0", note = "use `probe_next`")]
    pub fn hurry(&self, now: Instant) {
        self.probe_next(now);
    }

    /// See [`Self::suspend`].
    #[deprecated(since = "0.4.0", note = "use `suspend`")]
    pub fn set_aside(&self, hsm: usize, check_at: Instant) {
        self.suspend(hsm, check_at);
    }

    /// See [`Self::set_workers`].
    #[deprecated(since = "0.4.0", note = "use `set_workers`")]
    pub fn has_workers(&self, hsm: usize, workers: u32) {
        self.set_workers(hsm, workers);
    }

    /// See [`Self::set_refusing_writes`].
    #[deprecated(since = "0.4.0", note = "use `set_refusing_writes`")]
    pub fn refuses(&self, hsm: usize, refuses: bool, now: Instant) {
        self.set_refusing_writes(hsm, refuses, now);
    }

    /// See [`Self::set_leader`].
    #[deprecated(since = "0.4.0", note = "use `set_leader`")]
    pub fn leads(&self, hsm: usize, leads: bool) {
        self.set_leader(hsm, leads);
    }
}

impl MembershipViews {
    /// See [`Self::record`].
    #[deprecated(since = "0.4.0", note = "use `record`")]
    pub fn says(&mut self, hsm: usize, belongs: impl Fn(usize) -> bool) {
        self.record(hsm, belongs);
    }

    /// See [`Self::removed`].
    #[deprecated(since = "0.4.0", note = "use `removed`")]
    #[must_use]
    pub fn out(&self, hsms: &Hsms) -> Vec<usize> {
        self.removed(hsms)
    }
}

impl CallWatermark {
    /// See [`Self::visibility`].
    #[deprecated(since = "0.4.0", note = "use `visibility`")]
    #[must_use]
    pub const fn shows(&self) -> ReplyVisibility {
        self.visibility()
    }
}

impl Survey {
    /// See [`Self::stop_blocker`].
    #[deprecated(since = "0.4.0", note = "use `stop_blocker`")]
    #[must_use]
    pub fn hindrance(&self) -> Option<String> {
        self.stop_blocker()
    }
}

impl Surveyed {
    /// See [`Self::is_reachable`].
    #[deprecated(since = "0.4.0", note = "use `is_reachable`")]
    #[must_use]
    pub fn is_there(&self) -> bool {
        self.is_reachable()
    }
}
