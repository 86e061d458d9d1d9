//! What time it is at the other HSMs: each is asked every second, and the clock makes of it what it can ([`crate::clock`]).
//! So each HSM also hears every second who is there, and how far the disk of each was ([`super::history`]).
//!
//! Of a clock that does not answer what it showed last goes on to count.

use std::sync::Arc;
use std::time::Duration;

use casemate_hsm::Reader;

use super::hsm_handler::HsmHandler;
use super::link::{Endpoint, Links, Outbound as _};
use crate::clock::Clock;

/// How a question for the time begins. What Raft asks begins with its version, 1: an HSM that knows no such question takes it for that and
/// refuses.
const QUESTION: u8 = 25;
/// How long an answer may take; half of that is how wrong it may be.
const TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_millis(10);

/// Returns the answer, if it is the time that is asked for: what this machine's clock shows.
pub(super) fn answer(request: &[u8]) -> Option<Vec<u8>> {
    (request == [QUESTION]).then(|| Clock::machine().0.to_be_bytes().to_vec())
}

/// Compares the clocks of all members, for ever.
pub(crate) async fn compare_clocks(reader: Reader, links: Arc<Links<HsmHandler>>) {
    loop {
        // One that joins does not know the others yet.
        while reader.members().is_empty() {
            tokio::time::sleep(LOOK).await;
        }
        compare(&reader, &links).await;
        links.greeting().clock().adjust(reader.applied_time());
        tokio::time::sleep(PAUSE).await;
    }
}

async fn compare(reader: &Reader, links: &Arc<Links<HsmHandler>>) {
    let (node, clock) = (links.greeting().node(), links.greeting().clock());
    let others = reader.members().into_iter().filter(|member| member.node != node);
    let asked = others.map(|member| {
        let (links, node, witness) = (Arc::clone(links), member.node, member.witness);
        let address = links.greeting().address_of(node, &member.peer_address);
        let place = Endpoint { address, identity: member.identity };
        tokio::spawn(async move { Some((witness, (node, ask(&links, node, place).await?))) })
    });
    let asked: Vec<_> = asked.collect();
    if asked.is_empty() {
        return clock.set_alone();
    }
    let mut found = Vec::new();
    for asked in asked {
        found.extend(asked.await.ok().flatten());
    }
    // Of two clocks the later counts, and what a witness says alone must not set the cluster's time.
    if found.iter().all(|(witness, _)| *witness) {
        found.clear();
    }
    let mut found: Vec<(u64, i64)> = found.into_iter().map(|(_, clock)| clock).collect();
    if !found.is_empty() {
        found = links.greeting().compare_clocks(&found);
    }
    clock.compare(node, &found, reader.applied_time());
}

/// Returns how far a member's clock is ahead of this machine's, in milliseconds.
async fn ask(links: &Links<HsmHandler>, node: u64, place: Endpoint) -> Option<i64> {
    let before = Clock::machine().0;
    let reply = links.call(node, place, vec![QUESTION], TIMEOUT).await.ok()?;
    let after = Clock::machine().0;
    let theirs = u64::from_be_bytes(reply.try_into().ok()?);
    let ours = before.midpoint(after);
    i64::try_from(i128::from(theirs) - i128::from(ours)).ok()
}
