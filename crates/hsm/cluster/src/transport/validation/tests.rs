use openraft::{CommittedLeaderId, StoredMembership};

use super::*;
use crate::types::{Batch, Entry};

fn id(term: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, 1), index)
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { log_id: id(term, index), payload: EntryPayload::Normal(Batch(Vec::new())) }
}

/// A member with entries 0 to 9 of term 2, of which those up to 6 are committed.
fn here() -> Contents {
    let mut here = Contents::default();
    here.vote = Some(Vote::new_committed(2, 1));
    here.committed = Some(id(2, 6));
    (0..10).for_each(|index| here.entries.push(entry(2, index), None));
    here
}

fn sent(
    vote: Vote<u64>,
    prev: Option<LogId<u64>>,
    entries: Vec<Entry>,
) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit: None }
}

fn validate(mut request: AppendEntriesRequest<TypeConfig>) -> Result<(), InvalidMessage> {
    append(&mut request, Some(1), &here())
}

fn members(configs: &[&[u64]], nodes: &[u64]) -> Membership<u64, Member> {
    // Deserialized, because openraft's constructors refuse an invalid membership.
    let nodes: BTreeMap<u64, Member> =
        nodes.iter().map(|node| (*node, Member::default())).collect();
    let value = serde_json::json!({ "configs": configs, "nodes": nodes });
    serde_json::from_value(value).unwrap()
}

#[test]
fn valid_appends_pass() {
    let leader = Vote::new_committed(3, 1);
    for request in [
        sent(leader, None, Vec::new()),
        sent(leader, None, vec![entry(2, 0), entry(2, 1)]),
        sent(leader, Some(id(2, 9)), vec![entry(3, 10)]),
        // Uncommitted entries are replaced.
        sent(leader, Some(id(2, 7)), vec![entry(3, 8), entry(3, 9)]),
    ] {
        assert_eq!(validate(request), Ok(()));
    }
}

#[test]
fn appends_that_would_break_openraft_or_undo_a_commit_are_refused() {
    let leader = Vote::new_committed(3, 1);
    let membership = |membership| {
        let payload = EntryPayload::Membership(membership);
        sent(leader, Some(id(2, 9)), vec![Entry { log_id: id(3, 10), payload }])
    };
    for (request, cause) in [
        (sent(Vote::new_committed(3, 2), None, Vec::new()), InvalidMessage::Impostor),
        (sent(Vote::new(3, 1), None, Vec::new()), InvalidMessage::Role),
        (sent(Vote::new_committed(u64::MAX, 1), None, Vec::new()), InvalidMessage::Term),
        (sent(leader, Some(id(2, 9)), vec![entry(1, 10)]), InvalidMessage::Order),
        (sent(leader, Some(id(2, 9)), vec![entry(4, 10)]), InvalidMessage::Order),
        (sent(leader, Some(id(3, 5)), Vec::new()), InvalidMessage::Committed),
        (sent(leader, Some(id(1, 5)), Vec::new()), InvalidMessage::Committed),
        (sent(leader, Some(id(2, 5)), vec![entry(3, 6)]), InvalidMessage::Committed),
        (membership(members(&[], &[1])), InvalidMessage::Members),
        (membership(members(&[&[]], &[1])), InvalidMessage::Members),
        (membership(members(&[&[1, 2]], &[1])), InvalidMessage::Members),
        (membership(members(&[&[1], &[1], &[1]], &[1])), InvalidMessage::Members),
    ] {
        assert_eq!(validate(request), Err(cause));
    }
    assert_eq!(validate(membership(members(&[&[1], &[1, 2]], &[1, 2, 3]))), Ok(()));
}

#[test]
fn the_commit_index_is_limited_to_the_shared_log() {
    let commit = |claimed: LogId<u64>, prev, entries| {
        let mut request = sent(Vote::new_committed(3, 1), prev, entries);
        request.leader_commit = Some(claimed);
        append(&mut request, Some(1), &here()).unwrap();
        request.leader_commit
    };
    assert_eq!(commit(id(2, 8), Some(id(2, 9)), Vec::new()), Some(id(2, 8)));
    assert_eq!(commit(id(3, 10), Some(id(2, 9)), vec![entry(3, 10)]), Some(id(3, 10)));
    // A commit index beyond the message is lowered, whatever its term.
    assert_eq!(commit(id(3, 99), Some(id(2, 9)), Vec::new()), Some(id(2, 9)));
    assert_eq!(commit(id(1, 99), Some(id(2, 9)), Vec::new()), Some(id(2, 9)));
    // An entry that neither log has.
    assert_eq!(commit(id(1, 8), Some(id(2, 9)), Vec::new()), None);
}

#[test]
fn vote_requests_need_their_sender_and_a_plausible_term() {
    let ask = |ask: Vote<u64>, last| vote(&VoteRequest::new(ask, last), Some(2), &here());
    assert_eq!(ask(Vote::new(3, 2), Some(id(2, 9))), Ok(()));
    assert_eq!(ask(Vote::new(3, 1), None), Err(InvalidMessage::Impostor));
    assert_eq!(ask(Vote::new_committed(3, 2), None), Err(InvalidMessage::Role));
    assert_eq!(ask(Vote::new(u64::MAX - 1, 2), None), Err(InvalidMessage::Term));
    assert_eq!(ask(Vote::new(3, 2), Some(id(4, 9))), Err(InvalidMessage::Order));
}

#[test]
fn only_a_valid_newer_snapshot_is_wanted() {
    let leader = Vote::new_committed(3, 1);
    let meta = |last: Option<LogId<u64>>, members_at, membership| Meta {
        last_log_id: last,
        last_membership: StoredMembership::new(members_at, membership),
        snapshot_id: String::new(),
    };
    let three = || members(&[&[1, 2, 3]], &[1, 2, 3]);
    let validate = |meta: &Meta, vote: Vote<u64>| snapshot(meta, &vote, Some(1), &here());
    let good = meta(Some(id(3, 20)), Some(id(2, 3)), three());
    assert_eq!(validate(&good, leader), Ok(Offered::Wanted));
    assert_eq!(validate(&good, Vote::new(3, 1)), Err(InvalidMessage::Role));
    let old = Vote::new_committed(1, 1);
    assert_eq!(validate(&good, old), Ok(Offered::Superfluous(Vote::new_committed(2, 1))));
    let known = meta(Some(id(2, 6)), Some(id(2, 3)), three());
    assert_eq!(validate(&known, leader), Ok(Offered::Superfluous(leader)));
    for nothing in [
        meta(None, Some(id(2, 3)), three()),
        meta(Some(id(3, 20)), None, three()),
        meta(Some(id(3, 20)), Some(id(3, 21)), three()),
        meta(Some(id(4, 20)), Some(id(2, 3)), three()),
    ] {
        assert_eq!(validate(&nothing, leader), Err(InvalidMessage::Snapshot));
    }
    let nobody = meta(Some(id(3, 20)), Some(id(2, 3)), members(&[&[]], &[1]));
    assert_eq!(validate(&nobody, leader), Err(InvalidMessage::Members));
}

#[test]
fn a_follower_that_lost_acknowledged_entries_is_detected() {
    let acknowledged = Acknowledged::default();
    let led = Vote::new_committed(3, 1);
    let check = |vote, prev, last, response: AppendEntriesResponse<u64>| {
        acknowledged.check((1, 2), Sent { vote, prev, last }, &response)
    };
    let conflict = || AppendEntriesResponse::Conflict;
    assert_eq!(check(led, Some(id(2, 9)), Some(id(3, 10)), conflict()), Ok(()));
    let taken = check(led, Some(id(2, 5)), Some(id(2, 8)), AppendEntriesResponse::Success);
    assert_eq!(taken, Ok(()));
    assert_eq!(check(led, Some(id(2, 9)), None, conflict()), Ok(()));
    assert_eq!(check(led, Some(id(2, 8)), None, conflict()), Err(InvalidMessage::Lost));
    assert_eq!(check(led, None, None, conflict()), Err(InvalidMessage::Answer));
    // A new term starts without acknowledgements.
    let later = Vote::new_committed(4, 1);
    assert_eq!(check(later, Some(id(2, 8)), None, conflict()), Ok(()));
    let higher = |vote| check(later, None, None, AppendEntriesResponse::HigherVote(vote));
    assert_eq!(higher(Vote::new(5, 2)), Ok(()));
    assert_eq!(higher(Vote::new(3, 2)), Err(InvalidMessage::Answer));
    assert_eq!(higher(Vote::new(5, 1)), Err(InvalidMessage::Impostor));
    assert_eq!(higher(Vote::new(u64::MAX, 2)), Err(InvalidMessage::Term));
    let more = check(later, None, None, AppendEntriesResponse::PartialSuccess(Some(id(9, 9))));
    assert_eq!(more, Err(InvalidMessage::Answer));
}
