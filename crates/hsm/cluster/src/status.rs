//! The status of Raft and its members.

use crate::member::Member;
use crate::storage::writer::WriteHealth;

/// One member, as this member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its node id.
    pub node: u64,
    /// Its address and identity.
    pub member: Member,
    /// Whether it votes.
    pub voter: bool,
    /// Its match index, which only the leader knows.
    pub matched: Option<u64>,
}

/// One member's view of Raft.
#[derive(Clone, Debug)]
pub struct Status {
    /// Whether this member is the leader.
    pub leads: bool,
    /// The leader, if it is known.
    pub leader: Option<u64>,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// Whether the membership is committed and not in joint consensus.
    pub settled: bool,
    /// Raft's term.
    pub term: u64,
    /// The index of the last entry in the log.
    pub last_index: u64,
    /// The last applied index.
    pub applied: u64,
    /// Whether the disk accepts writes.
    pub write_health: WriteHealth,
    /// The index at which this HSM's state diverged from the leader's. It must stop serving.
    pub parted: Option<u64>,
    /// The number of fsyncs since the start.
    pub syncs: u64,
}
