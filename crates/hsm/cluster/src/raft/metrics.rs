//! Queries on openraft's metrics.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{Raft, RaftMetrics};

use crate::member::Member;
use crate::types::TypeConfig;

/// The leader, if it is known.
pub(crate) fn leader(metrics: &RaftMetrics<u64, Member>) -> Option<(u64, Member)> {
    let leader = metrics.current_leader?;
    Some((leader, metrics.membership_config.membership().get_node(&leader)?.clone()))
}

/// Whether a member is the only voter.
pub(crate) fn is_alone(raft: &Raft<TypeConfig>, me: u64) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow();
    metrics.membership_config.membership().voter_ids().eq([me])
}

/// The leader, unless it is a witness, which cannot confirm anything.
pub(crate) fn leading_hsm(raft: &Raft<TypeConfig>) -> Option<(u64, Member)> {
    leader(&raft.metrics().borrow()).filter(|(_, member)| !member.witness)
}

pub(crate) fn voters(raft: &Raft<TypeConfig>) -> BTreeSet<u64> {
    raft.metrics().borrow().membership_config.membership().voter_ids().collect()
}

/// All HSMs except `me`. A witness uses no keys, so nothing waits for it.
pub(crate) fn others(raft: &Raft<TypeConfig>, me: u64) -> BTreeMap<u64, Member> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow();
    let nodes = metrics.membership_config.nodes();
    let others = nodes.filter(|(node, member)| **node != me && !member.witness);
    others.map(|(node, member)| (*node, member.clone())).collect()
}
