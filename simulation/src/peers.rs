//! Whom an HSM talks to, as the daemon's door has it (`crates/hsmd/src/peers/hsm_handler.rs`): members by its own state, in both directions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::{BoxFuture, Member, Transport, TransportError};
use casemate_hsm::{MemberAddress, Reader};

/// Whether an HSM receives another, and calls it. One that was let in while this one was away is not in its state yet: numbers grow.
pub(crate) fn receives(reader: &Reader, other: u64) -> bool {
    let members = reader.members();
    members.iter().any(|member| member.node == other)
        || members.iter().all(|member| member.node < other)
}

/// Who does not receive an HSM: they know that it was taken out.
#[derive(Clone, Default)]
pub(crate) struct Refusals(Arc<Mutex<BTreeSet<u64>>>);

impl Refusals {
    fn known(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an HSM has to end: more than half of the others keep it out. It would ask the rest for their votes for ever. A witness has no
    /// say.
    pub(crate) fn are_final(&self, reader: &Reader, node: u64) -> bool {
        let others = |member: &&MemberAddress| member.node != node && !member.witness;
        let others = reader.members().iter().filter(others).count();
        others > 0 && self.known().len() * 2 > others
    }
}

/// The transport of an HSM that calls nobody whom it would not receive.
pub(crate) struct Caller {
    pub(crate) reader: Reader,
    pub(crate) way: Arc<dyn Transport>,
    pub(crate) refusals: Refusals,
}

impl Transport for Caller {
    fn call(
        &self,
        to: u64,
        member: &Member,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        if !receives(&self.reader, to) {
            return Box::pin(async move { Err(TransportError(format!("hsm {to} is no member"))) });
        }
        let (asked, refusals) = (self.way.call(to, member, request, within), self.refusals.clone());
        let has_say = !member.witness;
        Box::pin(async move {
            let reply = asked.await?;
            if reply.is_empty() && has_say {
                refusals.known().insert(to);
            } else {
                refusals.known().remove(&to);
            }
            Ok(reply)
        })
    }
}
