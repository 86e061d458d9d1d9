//! Which peers an HSM talks to, in both directions, modelled on `crates/hsm/hsmd/src/peers/hsm_handler.rs`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::{BoxFuture, Member, Transport, TransportError};
use casemate_hsm::{MemberAddress, Reader};

/// Whether an HSM accepts and calls another. A higher node ID than it knows may have been admitted while it was down.
pub(crate) fn accepts_peer(reader: &Reader, other: u64) -> bool {
    let members = reader.members();
    members.iter().any(|member| member.node == other)
        || members.iter().all(|member| member.node < other)
}

/// The peers that reject an HSM because they know of its removal.
#[derive(Clone, Default)]
pub(crate) struct Refusals(Arc<Mutex<BTreeSet<u64>>>);

impl Refusals {
    fn known(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether more than half of the other HSMs reject it. It must then exit, or it would campaign for ever.
    pub(crate) fn are_final(&self, reader: &Reader, node: u64) -> bool {
        let others = |member: &&MemberAddress| member.node != node && !member.witness;
        let others = reader.members().iter().filter(others).count();
        others > 0 && self.known().len() * 2 > others
    }
}

/// A transport that calls only accepted peers.
pub(crate) struct Caller {
    pub(crate) reader: Reader,
    pub(crate) inner: Arc<dyn Transport>,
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
        if !accepts_peer(&self.reader, to) {
            return Box::pin(async move { Err(TransportError(format!("hsm {to} is no member"))) });
        }
        let (asked, refusals) =
            (self.inner.call(to, member, request, within), self.refusals.clone());
        let can_fence = !member.witness;
        Box::pin(async move {
            let reply = asked.await?;
            if reply.is_empty() && can_fence {
                refusals.known().insert(to);
            } else {
                refusals.known().remove(&to);
            }
            Ok(reply)
        })
    }
}
