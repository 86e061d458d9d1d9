//! Raft's members follow the replicated state, and the masking key is made anew when it is wanted, as the daemon does it
//! (`crates/hsmd/src/peers/membership.rs`).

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

const LOOK: Duration = Duration::from_millis(100);
/// Characters of a member's address and identity, as Raft writes them.
const MEMBER_CHARACTERS: usize = 120;

/// Returns a member as Raft knows it. That lies on the disks as text, and no seed reaches the identity: so the address has the characters that
/// the numbers of its bytes lack.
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

/// Looks as long as the cluster is there: the leader takes in who was let in, and takes out who was taken out.
pub(crate) async fn follow(world: World, node: u64, server: Arc<Server>, cluster: Weak<Cluster>) {
    let under_way = Arc::new(AtomicBool::new(false));
    loop {
        world.simulation.sleep(LOOK).await;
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
        if !under_way.swap(true, Ordering::Relaxed) {
            let under_way = Arc::clone(&under_way);
            cluster.reconfigure(wanted, move |_changed| under_way.store(false, Ordering::Relaxed));
        }
    }
}

/// Makes the masking key anew, if an admin or the loss of an HSM wants it.
fn renew_masking_key(server: &Server, cluster: &Cluster) {
    if let Ok(Some(proposal)) = server.reader().new_masking_key(server.now()) {
        cluster.propose(proposal.entry, Box::new(|_committed| ()));
    }
}

/// Who Raft's members shall be. One that does not run is lost at once: the daemon waits a while.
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

/// What the module cannot know of itself.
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
