//! The membership loop and masking key rotation, modelled on `crates/hsm/hsmd/src/peers/membership.rs`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use casemate_cluster::voters::{self, Candidate, Presence};
use casemate_cluster::{Cluster, Member, Status, Wanted, WriteHealth};
use casemate_crypto::{digest, ec};
use casemate_hsm::{DaemonStatus, Reader, Secrets, Writes};
use casemate_protocol::limits;

use crate::server::Server;
use crate::world::World;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The combined length of a member's address and identity in JSON.
const MEMBER_CHARACTERS: usize = 120;

/// Builds a member whose JSON has a fixed length. Identities are not seeded, so the address is padded to keep file
/// sizes reproducible.
fn member(node: u64, identity: [u8; 32], witness: bool) -> Member {
    let digits: usize = identity.iter().map(|byte| byte.to_string().len()).sum();
    let (name, width) = (format!("hsm-{node}"), MEMBER_CHARACTERS - digits);
    Member { address: format!("{name:.<width$}"), identity, witness }
}

/// Returns the first member of a cluster.
pub(crate) fn first_member(secrets: &Secrets) -> Result<Member, casemate_crypto::Error> {
    let identity = ec::PrivateKey::from_pkcs8(secrets.identity().expose())?;
    let identity = digest::sha256(&[&identity.public_key()?.to_spki()?]);
    Ok(member(secrets.node(), identity, false))
}

/// Reconciles Raft's membership with the replicated state, until the cluster is dropped.
pub(crate) async fn follow(world: World, node: u64, server: Arc<Server>, cluster: Weak<Cluster>) {
    let in_progress = Arc::new(AtomicBool::new(false));
    loop {
        world.simulation.sleep(POLL_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else { return };
        let status = cluster.status();
        if let Some(index) = status.parted {
            world.violated(format!("hsm {node} diverged from the leader at {index}"));
        }
        server.reader().observe(surroundings(&status));
        let wanted = wanted(&world, server.reader(), &status);
        let members: Vec<u64> = wanted.members.keys().copied().collect();
        cluster.set_members(&members);
        if !status.leads {
            continue;
        }
        if status.members.iter().map(|one| one.node).eq(members) {
            renew_masking_key(&server, &cluster);
        }
        if !in_progress.swap(true, Ordering::Relaxed) {
            let in_progress = Arc::clone(&in_progress);
            cluster
                .reconfigure(wanted, move |_changed| in_progress.store(false, Ordering::Relaxed));
        }
    }
}

/// Rotates the masking key if an admin requested it, or an HSM was lost.
fn renew_masking_key(server: &Server, cluster: &Cluster) {
    if let Ok(Some(proposal)) = server.reader().new_masking_key(server.now()) {
        cluster.propose(proposal.entry, Box::new(|_committed| ()));
    }
}

/// Returns the target membership. A stopped member counts as lost at once, whereas the daemon waits.
fn wanted(world: &World, reader: &Reader, status: &Status) -> Wanted {
    let members = reader.members().into_iter();
    let members: BTreeMap<u64, Member> =
        members.map(|one| (one.node, member(one.node, one.identity, one.witness))).collect();
    let zones = reader.zones();
    let candidates = status.members.iter().filter(|one| members.contains_key(&one.node));
    let candidates = candidates.map(|one| {
        let presence = match one.matched {
            _ if world.cluster(one.node).is_none() => Presence::Lost,
            Some(matched) if matched > 0 => Presence::Ready,
            _ => Presence::Away,
        };
        let candidate = Candidate {
            zone: zones.get(&one.node).cloned().unwrap_or_default(),
            votes: one.voter,
            leads: status.leader == Some(one.node),
            witness: members.get(&one.node).is_some_and(|member| member.witness),
            presence,
        };
        (one.node, candidate)
    });
    Wanted { voters: voters::choose(&candidates.collect(), limits::voters_among), members }
}

/// The part of the status that the state machine cannot know.
fn surroundings(status: &Status) -> DaemonStatus {
    let members = status.members.iter();
    DaemonStatus {
        leader: status.leader,
        voters: members.filter(|one| one.voter).map(|one| one.node).collect(),
        voters_change: !status.settled,
        term: status.term,
        writes: match status.write_health {
            WriteHealth::Ok => Writes::Possible,
            WriteHealth::Full => Writes::NoRoom,
            WriteHealth::Failed => Writes::Failed,
        },
        ..DaemonStatus::default()
    }
}
