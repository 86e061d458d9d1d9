//! Discovers members that were admitted while this one was down.
//!
//! Such a member may be the leader by now. Only the log proves its membership, and only the leader sends the log, so
//! this member would reject it forever. After rejecting an unknown peer, it therefore asks the HSMs that it knows for
//! their member lists.
//!
//! An HSM that was removed in the meantime may answer falsely. Answers therefore count only for node IDs above the
//! known ones, and only briefly: long enough to receive the log, which is authoritative.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_hsm::MemberAddress;
use casemate_protocol::limits::HSMS_MAX;
use casemate_protocol::messages::{Seat, SeatedMember};
use prost::Message as _;

use super::link::{Endpoint, Links, Outbound};
use super::{Began, Identity};

/// The request's only byte. [`super::clocks`] uses the same scheme.
const QUERY: u8 = 26;
const TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(400);
/// How long an answer is valid.
const VALIDITY: Duration = Duration::from_secs(10);

/// Members that peers have reported and the local log does not name yet.
#[derive(Default)]
pub(crate) struct Discovery {
    /// Whether an unknown peer was rejected since the last query.
    query_due: AtomicBool,
    reported: Mutex<BTreeMap<Identity, (u64, Began)>>,
}

impl Discovery {
    /// Schedules a query.
    pub(super) fn schedule_query(&self) {
        self.query_due.store(true, Ordering::Relaxed);
    }

    /// Returns the node ID of a reported member, if it is above `last`, the highest one known here.
    pub(super) fn find(&self, who: &Identity, last: u64) -> Option<u64> {
        let reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let (node, since) = reported.get(who)?;
        let valid = *node > last && since.elapsed() < VALIDITY;
        if valid && since.elapsed() > VALIDITY / 2 {
            // Replicating the log may take longer, so refresh the answer before it expires.
            self.schedule_query();
        }
        valid.then_some(*node)
    }

    fn learn(&self, members: Vec<SeatedMember>) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        reported.retain(|_, (_, since)| since.elapsed() < VALIDITY);
        for member in members.into_iter().take(HSMS_MAX) {
            if let Ok(identity) = member.identity.try_into() {
                reported.insert(identity, (member.node, Began::now()));
            }
        }
    }
}

/// A peer handler that discovers members.
pub(crate) trait Discovering: Outbound {
    fn discovery(&self) -> &Discovery;
    /// The HSMs to query.
    fn hsms(&self) -> Vec<(u64, Endpoint)>;
}

/// Returns the reply if `request` is a member query.
pub(super) fn answer(
    request: &[u8],
    members: impl FnOnce() -> Vec<MemberAddress>,
) -> Option<Vec<u8>> {
    let seated = |member: MemberAddress| SeatedMember {
        node: member.node,
        peer_address: member.peer_address,
        identity: member.identity.to_vec(),
    };
    (request == [QUERY]).then(|| {
        let members = members().into_iter().map(seated).collect();
        Seat { members, ..Seat::default() }.encode_to_vec()
    })
}

/// Queries the known HSMs after each unknown peer. Never returns.
pub(crate) async fn discover_members<G: Discovering>(links: Arc<Links<G>>) {
    loop {
        casemate_cluster::runtime::tick(PAUSE).await;
        let handler = links.greeting();
        if !handler.discovery().query_due.swap(false, Ordering::Relaxed) {
            continue;
        }
        let asked = handler.hsms().into_iter().map(|(node, place)| {
            let links = Arc::clone(&links);
            tokio::spawn(async move {
                let reply = links.call(node, place, vec![QUERY], TIMEOUT).await;
                if let Some(seat) = reply.ok().and_then(|reply| Seat::decode(&*reply).ok()) {
                    links.greeting().discovery().learn(seat.members);
                }
            })
        });
        let asked: Vec<_> = asked.collect();
        for asked in asked {
            // Failed queries are ignored.
            drop(asked.await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_can_only_vouch_for_newer_members() {
        let discovery = Discovery::default();
        let member = |node: u8| MemberAddress {
            node: u64::from(node),
            peer_address: "192.0.2.1:2224".to_owned(),
            identity: [node; 32],
            witness: false,
        };
        assert_eq!(answer(b"?", || vec![member(4)]), None);
        let reported = answer(&[QUERY], || vec![member(2), member(4)]).unwrap();
        discovery.learn(Seat::decode(reported.as_slice()).unwrap().members);
        assert_eq!(discovery.find(&[4; 32], 3), Some(4));
        assert_eq!(discovery.find(&[4; 32], 4), None);
        assert_eq!(discovery.find(&[2; 32], 3), None);
        assert_eq!(discovery.find(&[5; 32], 3), None);
        assert!(!discovery.query_due.load(Ordering::Relaxed), "a fresh answer needs no refresh");
    }
}
