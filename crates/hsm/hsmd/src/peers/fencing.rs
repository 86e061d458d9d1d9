//! Records which peers have fenced this member. It exits when more than half of them have.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_protocol::messages::PeerHello;

use super::history::FenceReason;
use super::link::LinkError;

/// Each peer's reason for fencing this member.
#[derive(Default)]
pub(super) struct FencingReports(Mutex<BTreeMap<u64, FenceReason>>);

impl FencingReports {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, FenceReason>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records whether a peer's hello fences this member.
    pub(super) fn hear(&self, member: u64, hello: &PeerHello) -> Result<(), LinkError> {
        let Some(fault) = FenceReason::from_number(hello.kept_out) else {
            self.lock().remove(&member);
            return Ok(());
        };
        if self.lock().insert(member, fault).is_none() {
            tracing::error!(member, "fenced by a peer: {fault}");
        }
        Err(LinkError::Fenced(fault))
    }

    /// Returns any one peer's reason.
    pub(super) fn any(&self) -> Option<FenceReason> {
        self.lock().values().next().copied()
    }

    /// Returns a reason if more than half of `others` peers have fenced this member.
    pub(super) fn end(&self, others: usize) -> Option<FenceReason> {
        self.any().filter(|_| self.lock().len() * 2 > others)
    }
}
