//! Test hooks: kill points and injected bugs. They do nothing without the feature `testing`.

use openraft::raft::AppendEntriesResponse;

#[cfg(feature = "testing")]
pub use crate::hooks::plant;
pub use crate::hooks::{
    Bug, CREATION_POINTS, POINTS, RENEWAL_POINTS, acknowledges_early, has, pass,
};
use crate::transport::message::Reply;

/// Returns the term in a reply to a peer, if it has one. The member must never return to an earlier term.
#[must_use]
pub fn told_term(reply: &[u8]) -> Option<u64> {
    match Reply::decode(reply).ok()? {
        Reply::Append(AppendEntriesResponse::HigherVote(vote)) => Some(vote.leader_id.term),
        Reply::Vote(response) => Some(response.vote.leader_id.term),
        Reply::Snapshot(response) => Some(response.vote.leader_id.term),
        _ => None,
    }
}
