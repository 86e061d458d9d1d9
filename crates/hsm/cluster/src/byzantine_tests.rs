//! Messages from a Byzantine leader, such as a compromised witness that won an election, to an honest HSM.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{CommittedLeaderId, EntryPayload, LogId, Membership, StoredMembership, Vote};

use crate::fuzzing::{FileKind, file_of};
use crate::member::Member;
use crate::runtime::BoxFuture;
use crate::storage::format::{Kind, encode};
use crate::storage::simulated_disk::SimulatedDisk;
use crate::transport::interface::{Transport, TransportError};
use crate::transport::message::{Piece, Refused, Reply, Request};
use crate::types::{Batch, Entry, Meta};
use crate::{Cluster, Config, Replica, ReplicaError, Snapshot, StartMode, Validator};

const HSM: u64 = 2;
const BYZANTINE: u64 = 3;
const UNADMITTED: u64 = 9;
/// A command that an HSM sealed.
const SEALED: &[u8] = b"sealed";
/// A sealed command that admits member 4.
const ADMITS: &[u8] = b"sealed, and lets the fourth in";

/// A transport on which every call fails.
#[derive(Default)]
struct NoPeers {
    /// Whether a proposal or a read barrier was sent.
    asked: AtomicBool,
}

impl Transport for NoPeers {
    fn call(
        &self,
        _to: u64,
        _member: &Member,
        request: Vec<u8>,
        _within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        if let Ok(Request::Propose(_) | Request::ReadIndex) = Request::decode(&request) {
            self.asked.store(true, Ordering::SeqCst);
        }
        Box::pin(async { Err(TransportError("no reply".to_owned())) })
    }
}

/// A replica that counts applied commands. Members 1 to 3 are admitted.
#[derive(Clone, Default)]
struct Count(Arc<AtomicU64>);

impl Validator for Count {
    fn knows(&self, node: u64, identity: &[u8; 32]) -> bool {
        node <= 3 && *identity == identity_of(node)
    }

    fn opens(&self, entry: &[u8]) -> bool {
        [SEALED, ADMITS].contains(&entry)
    }

    fn lets_in(&self, entry: &[u8]) -> Option<[u8; 32]> {
        (entry == ADMITS).then(|| identity_of(4))
    }

    fn check(
        &self,
        chunks: &mut dyn Iterator<Item = std::io::Result<Vec<u8>>>,
        members: &[(u64, [u8; 32])],
    ) -> Result<(), ReplicaError> {
        let known = members.iter().all(|(node, identity)| self.knows(*node, identity));
        let mut sealed = true;
        for chunk in chunks {
            sealed &= chunk.is_ok_and(|chunk| chunk == SEALED);
        }
        if known && sealed { Ok(()) } else { Err(ReplicaError("forged".to_owned())) }
    }
}

impl Replica for Count {
    fn examiner(&self) -> Arc<dyn Validator> {
        Arc::new(self.clone())
    }

    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Vec<u8>, ReplicaError> {
        assert!(self.opens(entry), "an entry that cannot be unsealed was applied");
        self.0.store(index, Ordering::SeqCst);
        Ok(Vec::new())
    }

    fn index(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    fn publish(&mut self) {}

    fn snapshot(&self) -> Snapshot {
        Box::new(|| Box::new(std::iter::once(SEALED.to_vec())))
    }

    fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<(), ReplicaError> {
        for chunk in chunks {
            assert_eq!(chunk.unwrap(), SEALED, "a forged snapshot was installed");
        }
        Ok(())
    }
}

fn identity_of(node: u64) -> [u8; 32] {
    [u8::try_from(node).unwrap(); 32]
}

fn member(node: u64) -> Member {
    let witness = node == BYZANTINE;
    Member { address: format!("node {node}"), identity: identity_of(node), witness }
}

fn id(index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(5, BYZANTINE), index)
}

/// The HSM is a learner, so that it never starts an election.
fn members(nodes: &[u64]) -> Membership<u64, Member> {
    let voters: BTreeSet<u64> = nodes.iter().copied().filter(|node| *node != HSM).collect();
    let members: BTreeMap<u64, Member> = nodes.iter().map(|node| (*node, member(*node))).collect();
    Membership::new(vec![voters], members)
}

fn membership(index: u64, nodes: &[u64]) -> Entry {
    Entry { log_id: id(index), payload: EntryPayload::Membership(members(nodes)) }
}

fn command(index: u64) -> Entry {
    command_of(index, SEALED)
}

fn command_of(index: u64, bytes: &[u8]) -> Entry {
    let batch = Batch(vec![Arc::from(SEALED), Arc::from(bytes)]);
    Entry { log_id: id(index), payload: EntryPayload::Normal(batch) }
}

/// An HSM that has received a membership and two entries of two commands each.
struct Follower(Cluster, Arc<NoPeers>);

impl Follower {
    fn new() -> Self {
        let no_peers = Arc::new(NoPeers::default());
        let (config, disk) = (Config { node: HSM, ..Config::default() }, SimulatedDisk::default());
        let (disk, transport) = (Arc::new(disk), Arc::clone(&no_peers) as Arc<dyn Transport>);
        let cluster = Cluster::open(config, disk, Count::default(), StartMode::Joining, transport);
        let follower = Self(cluster.unwrap(), no_peers);
        let first = vec![membership(0, &[1, HSM, BYZANTINE]), command(1), command(2)];
        assert!(follower.accepts(None, first));
        follower
    }

    fn ask(&self, request: &Request) -> Reply {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        Reply::decode(
            &runtime.block_on(self.0.serve_member(Some(BYZANTINE), request.encode().unwrap())),
        )
        .unwrap()
    }

    /// Sends committed entries after index `after`, and returns whether they were accepted.
    fn accepts(&self, after: Option<u64>, entries: Vec<Entry>) -> bool {
        let last = entries.last().map(|entry| entry.log_id);
        self.accepts_with_commit(after, entries, last)
    }

    fn accepts_with_commit(
        &self,
        after: Option<u64>,
        entries: Vec<Entry>,
        leader_commit: Option<LogId<u64>>,
    ) -> bool {
        let vote = Vote::new_committed(5, BYZANTINE);
        let prev_log_id = after.map(id);
        let append = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        match self.ask(&Request::Append(append)) {
            Reply::Append(AppendEntriesResponse::Success) => true,
            Reply::Refused(Refused::Unable) => false,
            other => panic!("{other:?}"),
        }
    }

    fn members(&self) -> Vec<u64> {
        self.0.status().members.iter().map(|one| one.node).collect()
    }

    /// Raft publishes a membership shortly after it accepts the entry.
    fn expect_members(&self, members: &[u64]) {
        let start = std::time::Instant::now();
        while self.members() != members && start.elapsed() < Duration::from_secs(10) {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(self.members(), members);
    }
}

#[test]
fn a_leader_cannot_add_an_unadmitted_member() {
    let follower = Follower::new();
    let with_unadmitted = || membership(4, &[1, HSM, BYZANTINE, UNADMITTED]);
    assert!(!follower.accepts(Some(2), vec![command(3), with_unadmitted(), command(5)]));
    assert!(follower.accepts(Some(2), vec![command_of(3, ADMITS)]), "the control");
    assert!(!follower.accepts(Some(3), vec![with_unadmitted()]));
    assert_eq!(follower.members(), [1, HSM, BYZANTINE]);
}

/// The admission may precede the membership entry and be known as committed only after both are accepted. If the HSM
/// waited for that commit, an honest witness could not bring it up to date.
#[test]
fn an_admitted_member_is_accepted() {
    for together in [true, false] {
        let follower = Follower::new();
        let (admits, joins) = (command_of(3, ADMITS), membership(4, &[1, HSM, BYZANTINE, 4]));
        if together {
            assert!(follower.accepts_with_commit(Some(2), vec![admits, joins], None));
        } else {
            assert!(follower.accepts_with_commit(Some(2), vec![admits], None));
            assert!(follower.accepts_with_commit(Some(3), vec![joins], None));
        }
        follower.expect_members(&[1, HSM, BYZANTINE, 4]);
    }
}

/// A leader probes for the matching index with entries from the middle of its log, and the admission may precede them.
#[test]
fn entries_after_a_gap_are_a_conflict_not_a_forgery() {
    let follower = Follower::new();
    let joins = || membership(5, &[1, HSM, BYZANTINE, 4]);
    let vote = Vote::new_committed(5, BYZANTINE);
    let (prev_log_id, leader_commit) = (Some(id(4)), Some(id(5)));
    let append = AppendEntriesRequest { vote, prev_log_id, entries: vec![joins()], leader_commit };
    let answer = follower.ask(&Request::Append(append));
    assert!(matches!(answer, Reply::Append(AppendEntriesResponse::Conflict)), "{answer:?}");
    assert!(follower.accepts(Some(2), vec![command_of(3, ADMITS), command(4), joins()]));
    follower.expect_members(&[1, HSM, BYZANTINE, 4]);
}

/// An entry that cannot be unsealed would stop the HSM at every start.
#[test]
fn unsealed_commands_are_not_appended() {
    let follower = Follower::new();
    for forged in [&b""[..], b"sealee", b"sealed twice"] {
        assert!(!follower.accepts(Some(2), vec![command(3), command_of(4, forged)]));
    }
    assert_eq!(follower.0.status().last_index, 2);
    assert!(follower.accepts(Some(2), vec![command(3), command(4)]));
}

#[test]
fn a_forged_snapshot_is_rejected() {
    let follower = Follower::new();
    let send = |chunk: &[u8], nodes: &[u64]| {
        let last_membership = StoredMembership::new(Some(id(0)), members(nodes));
        let meta = Meta { last_log_id: Some(id(9)), last_membership, ..Meta::default() };
        let described = encode(&meta).unwrap();
        let records = [(Kind::Meta, described.as_slice()), (Kind::Chunk, chunk), (Kind::End, b"")];
        let records = records.map(|(kind, payload)| (kind as u8, payload));
        let bytes = file_of(FileKind::Snapshot, 9, None, &records);
        let vote = Vote::new_committed(5, BYZANTINE);
        follower.ask(&Request::Piece(Piece { vote, meta, offset: 0, last: true, bytes }))
    };
    let honest = [1, HSM, BYZANTINE];
    assert!(matches!(send(b"forged", &honest), Reply::Refused(Refused::Unable)));
    let with_unadmitted = [1, HSM, BYZANTINE, UNADMITTED];
    assert!(matches!(send(SEALED, &with_unadmitted), Reply::Refused(Refused::Unable)));
    assert!(matches!(send(SEALED, &honest), Reply::Snapshot(_)), "the control");
}

#[test]
fn a_member_cannot_use_anothers_vote() {
    let follower = Follower::new();
    let vote = Vote::new_committed(6, 1);
    let (prev_log_id, entries, leader_commit) = (Some(id(2)), Vec::new(), None);
    let append = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
    assert!(matches!(follower.ask(&Request::Append(append)), Reply::Refused(Refused::Unable)));
    assert_ne!(follower.0.status().leader, Some(1));
}

/// A witness could forge both the reply to a write and the commit index.
#[test]
fn requests_are_not_forwarded_to_a_leading_witness() {
    let follower = Follower::new();
    let (sender, receiver) = std::sync::mpsc::channel();
    follower.0.propose(b"mine".to_vec(), Box::new(drop));
    follower.0.confirm(Box::new(move |confirmed| sender.send(confirmed).unwrap()));
    assert_eq!(receiver.recv().unwrap(), Err(crate::ProposeError::NoLeader));
    assert!(!follower.1.asked.load(Ordering::SeqCst));
}
