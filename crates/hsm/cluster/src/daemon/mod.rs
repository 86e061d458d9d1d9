//! The daemon's decisions about members, peers and replies. They are here so that the simulation runs them too.
//!
//! - `hsm_peers` and `witness_peers` decide which authenticated peers a member admits, behind the
//!   trait in `peers`. `discovery` finds members that are newer than the local log.
//! - `fencing` records which peers refuse this member, and decides when the member must exit.
//! - `membership_loop` does an HSM's periodic work. On the leader, it also moves Raft's membership
//!   towards the target that `target_membership` chooses.
//! - `replies` decides what a client is told when the cluster cannot serve it.
//!
//! Only `casemate-hsmd` and the simulation may use this module: it is no part of the public API.

mod discovery;
mod fencing;
mod hsm_peers;
mod membership_loop;
mod peers;
mod replies;
mod target_membership;
mod witness_peers;

pub use discovery::Discovery;
pub use fencing::{FenceReason, FencingReports};
pub use hsm_peers::{HsmPeers, replaces_stored_members};
pub use membership_loop::{Exit, Host, commit_revocations, follow, follow_blocking, report_usage};
pub use peers::{Identity, Peers, Refusal, discover_members, send_keepalives};
pub use replies::{BUSY, contact, wire_error, withhold_without_contact};
pub use target_membership::raft_member;
pub use witness_peers::{WitnessExit, WitnessPeers};

/// Members for the unit tests. A member's identity repeats its node ID.
#[cfg(test)]
mod fixtures {
    use casemate_hsm::MemberAddress;

    use crate::status::{MemberStatus, Status};
    use crate::storage::writer::WriteHealth;

    pub(super) fn members(nodes: &[u8]) -> Vec<MemberAddress> {
        let member = |node: &u8| MemberAddress {
            node: u64::from(*node),
            peer_address: format!("192.0.2.{node}:2224"),
            identity: [*node; 32],
            witness: false,
        };
        nodes.iter().map(member).collect()
    }

    pub(super) fn raft_members(nodes: &[u8], voters: &[u64]) -> Vec<MemberStatus> {
        let status = |member: MemberAddress| MemberStatus {
            node: member.node,
            voter: voters.contains(&member.node),
            member: super::raft_member(member),
            matched: None,
        };
        members(nodes).into_iter().map(status).collect()
    }

    /// The status of node 1 as the leader.
    pub(super) const fn leading(members: Vec<MemberStatus>, last_index: u64) -> Status {
        Status {
            leads: true,
            leader: Some(1),
            members,
            settled: true,
            term: 1,
            last_index,
            applied: last_index,
            write_health: WriteHealth::Ok,
            parted: None,
            syncs: 0,
        }
    }
}
