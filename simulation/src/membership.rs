//! Runs the daemon's membership loop with a simulated process's clock, machine and peer links.

use std::sync::Arc;
use std::time::Duration;

use casemate_cluster::daemon::{
    Exit, FenceReason, Host, HsmPeers, follow, raft_member, send_keepalives,
};
use casemate_cluster::{Cluster, Member, Status};
use casemate_hsm::{DaemonStatus, MemberAddress, Secrets, Time};

use crate::machine::Machine;
use crate::peers::{Links, identity};
use crate::server::Server;
use crate::world::World;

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
    Ok(member(secrets.node(), identity(secrets.identity())?, false))
}

/// One process of an HSM.
pub(crate) struct HsmProcess {
    pub(crate) world: World,
    pub(crate) node: u64,
    pub(crate) server: Arc<Server>,
    pub(crate) machine: Machine,
    pub(crate) peers: Arc<HsmPeers>,
    pub(crate) links: Links,
}

impl HsmProcess {
    /// Serves the peers, and starts the membership loop.
    pub(crate) fn start(self, cluster: &Arc<Cluster>) {
        let (node, reader) = (self.node, self.server.reader().clone());
        self.links.serve(&self.world, node, cluster);
        // These stand in for the daemon's clock queries.
        let others = move || {
            let others = reader.members().into_iter().filter(|one| one.node != node);
            others.map(|one| (one.node, raft_member(one))).collect()
        };
        cluster.spawn(send_keepalives(others, self.links.transport()));
        let followed = Arc::downgrade(cluster);
        cluster.spawn(async move {
            match follow(self.server.reader(), &followed, &self).await {
                Some(Exit::Diverged(index)) => {
                    self.world.violated(format!("hsm {node} diverged from the leader at {index}"));
                }
                Some(Exit::Fenced(fault)) => self.world.exit_fenced(node, fault),
                None => {}
            }
        });
    }
}

impl Host for HsmProcess {
    fn begin_round(&self, _cluster: &Cluster, _status: &Status) {}

    fn now(&self) -> Option<Time> {
        self.server.reader().lifecycle().map(|_| self.server.now())
    }

    fn away(&self) -> Vec<u64> {
        self.links.away()
    }

    fn disk_space(&self) -> Option<(u64, u64)> {
        None
    }

    fn save_peers(&self) {
        self.machine.save_members(self.server.reader());
    }

    fn fenced(&self) -> Option<FenceReason> {
        self.peers.fenced()
    }

    fn status(&self) -> DaemonStatus {
        DaemonStatus::default()
    }

    fn lost_after(&self) -> Duration {
        self.world.lost_after
    }

    fn raft_member(&self, one: MemberAddress) -> Member {
        member(one.node, one.identity, one.witness)
    }
}
