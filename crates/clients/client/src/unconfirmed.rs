//! Collects the HSMs that may have missed a revocation, as named by replies.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use casemate_protocol::identity::HsmId;

use crate::core::ReplyVisibility;
use crate::sync::lock;

/// The shortest interval between two warnings about the same HSMs.
const WARN_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Unconfirmed(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// The HSMs named since the last `take`.
    named: BTreeSet<HsmId>,
    /// The time and subject of the last warning.
    warned: Option<(Instant, BTreeSet<HsmId>)>,
}

impl Unconfirmed {
    /// Records the HSMs that a reply names. A logout is exempt, because only this client had its ticket.
    pub(crate) fn note(&self, named: &[Vec<u8>], visibility: ReplyVisibility) {
        if named.is_empty() || visibility == ReplyVisibility::LoggedOut {
            return;
        }
        let ids = named.iter().filter_map(|id| id.as_slice().try_into().ok());
        let ids: BTreeSet<HsmId> = ids.map(HsmId::from_bytes).collect();
        let mut known = lock(&self.0);
        let warned = known.warned.as_ref();
        if warned.is_none_or(|(at, of)| *of != ids || at.elapsed() >= WARN_AFTER) {
            let hsms = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            tracing::warn!(hsms, "unreachable HSMs may not have applied the revocation yet");
            known.warned = Some((Instant::now(), ids.clone()));
        }
        known.named.extend(ids);
    }

    pub(crate) fn take(&self) -> Vec<HsmId> {
        std::mem::take(&mut lock(&self.0).named).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_hsms_are_reported_except_for_a_logout() {
        let (named, unreachable) = (Unconfirmed::default(), vec![vec![7; 10]]);
        named.note(&unreachable, ReplyVisibility::LoggedOut);
        assert!(named.take().is_empty());
        named.note(&unreachable, ReplyVisibility::State);
        assert_eq!(named.take(), [HsmId::from_bytes([7; 10])]);
    }
}
