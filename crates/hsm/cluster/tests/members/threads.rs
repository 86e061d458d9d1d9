//! The blocking membership calls, which need real threads.

use std::sync::Weak;

use casemate_cluster::{BoxFuture, Timers, Transport, TransportError};

use super::*;

/// Delivers every request to the other member of a pair.
#[derive(Default)]
struct Direct(Weak<Cluster>);

impl Transport for Direct {
    fn call(
        &self,
        _to: u64,
        _member: &Member,
        request: Vec<u8>,
        _within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        let served = self.0.upgrade().map(|peer| peer.serve(request));
        Box::pin(
            async move { Ok(served.ok_or_else(|| TransportError("no peer".to_owned()))?.await) },
        )
    }
}

#[test]
fn only_the_leader_adds_and_removes_a_voter() {
    // No pause of the machine is long enough to cause an election.
    let timers = Timers { election_timeout_ms: 600_000, ..Timers::default() };
    let open = |node, mode, transport: Arc<Direct>| {
        let (config, disk) =
            (Config { node, timers, ..Config::default() }, SimulatedDisk::default());
        Cluster::open(config, Arc::new(disk), Names::default(), mode, transport).unwrap()
    };
    let follower = Arc::new(open(2, StartMode::Joining, Arc::default()));
    let genesis = StartMode::Genesis { entry: b"genesis".to_vec(), member: member(1) };
    let leader = open(1, genesis, Arc::new(Direct(Arc::downgrade(&follower))));
    leader.add_voter(2, member(2)).unwrap();
    assert_eq!(leader.status().members.iter().filter(|one| one.voter).count(), 2);
    assert!(follower.remove(1).is_err());
    leader.remove(2).unwrap();
    assert_eq!(leader.status().members.len(), 1);
}
