//! The witness's peer handler. A witness has no state machine, so it authenticates peers against Raft's membership.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use casemate_cluster::{Cluster, Member, MemberStatus, Transport};
use casemate_protocol::Error;
use casemate_protocol::messages::{JoinAnswer, Joining, PeerHello, Seat, SeatedMember, Standing};
use prost::Message as _;

use super::discovery::{Discovering, Discovery};
use super::fencing::FencingReports;
use super::history::FenceReason;
use super::hsm_handler::{PROTOCOL, START_BYTES};
use super::link::{Endpoint, LinkError, Outbound};
use super::{Began, BoxFuture, DiskVersions, Identity, Inbound, Peer, Refusal, write_check};

pub(crate) struct WitnessHandler {
    seat: Seat,
    cluster: OnceLock<Arc<Cluster>>,
    /// A random ID of this process.
    start: [u8; START_BYTES],
    /// Its peer address.
    address: String,
    fencing: FencingReports,
    discovery: Discovery,
}

impl WitnessHandler {
    /// Requests are served only after [`Self::open`].
    pub(crate) fn new(seat: Seat, address: String) -> Self {
        let mut start = [0; START_BYTES];
        casemate_crypto::random::fill(&mut start);
        let (fencing, discovery) = (FencingReports::default(), Discovery::default());
        Self { seat, cluster: OnceLock::new(), start, address, fencing, discovery }
    }

    /// Returns Raft's members. Empty until the log arrives.
    fn members(&self) -> Vec<MemberStatus> {
        self.cluster.get().map(|cluster| cluster.status().members).unwrap_or_default()
    }

    /// Starts serving requests.
    pub(crate) fn open(&self, cluster: Arc<Cluster>) {
        let _first = self.cluster.set(cluster).is_ok();
    }

    /// The witness's process ID and disk version. HSMs fence a rolled-back witness, but a witness fences no HSM.
    fn own_standing(&self) -> Option<Standing> {
        let version = self.cluster.get()?.version();
        Some(Standing { start: self.start.to_vec(), version, peer_address: self.address.clone() })
    }

    fn own_hello(&self) -> PeerHello {
        let Seat { cluster, incarnation, node, .. } = self.seat.clone();
        let standing = self.own_standing();
        PeerHello {
            protocol: PROTOCOL,
            cluster,
            incarnation,
            node,
            standing,
            kept_out: 0,
            witness: None,
        }
    }

    /// Looks a peer up in Raft's membership or, until the log arrives, in the list received when joining. Newer members
    /// are discovered.
    fn member(&self, who: &Identity) -> Option<u64> {
        let members = self.members();
        let last = members.iter().map(|one| one.node).max();
        let known = if last.is_none() {
            let initial = self.seat.members.iter().find(|member| member.identity == who);
            initial.map(|member| member.node)
        } else {
            members.iter().find(|one| one.member.identity == *who).map(|one| one.node)
        };
        known.or_else(|| self.discovery.find(who, last.unwrap_or(0)))
    }

    /// The HSMs in Raft's membership.
    fn hsms(&self) -> Vec<(u64, Member)> {
        let others = self.members().into_iter().filter(|one| one.node != self.seat.node);
        others.map(|one| (one.node, one.member)).collect()
    }

    /// Returns a reason to exit if more than half of the HSMs have fenced this witness.
    pub(crate) fn fenced(&self) -> Option<FenceReason> {
        self.fencing.end(self.hsms().len())
    }

    /// Decodes a hello, if it is from this member of this cluster.
    fn read(&self, node: u64, hello: &[u8]) -> Option<PeerHello> {
        let own = self.own_hello();
        PeerHello::decode(hello).ok().filter(|found| {
            found.protocol == own.protocol
                && found.cluster == own.cluster
                && found.incarnation == own.incarnation
                && found.node == node
        })
    }
}

impl Inbound for WitnessHandler {
    fn hello(&self) -> Vec<u8> {
        self.own_hello().encode_to_vec()
    }

    fn receive(&self, who: &Identity, hello: &[u8], _since: Began) -> Result<Peer, Refusal> {
        let Some(number) = self.member(who) else {
            self.discovery.schedule_query();
            return Err(Refusal::UnknownPeer);
        };
        let unfit = || Refusal::Unfit("it belongs to another cluster or incarnation".to_owned());
        let start = self.read(number, hello).ok_or_else(unfit)?.standing.map(|it| it.start);
        Ok(Peer { number, who: *who, start })
    }

    fn refuse(&self, _refusal: &Refusal) -> Vec<u8> {
        Vec::new()
    }

    fn is_admitted(&self, peer: &Peer) -> bool {
        self.member(&peer.who) == Some(peer.number)
    }

    fn serve(&self, from: u64, request: Vec<u8>) -> BoxFuture<Vec<u8>> {
        if let Some(reply) = write_check::answer(&request, self.cluster.get()) {
            return Box::pin(async { reply });
        }
        match self.cluster.get() {
            // An empty request is a keepalive.
            Some(cluster) if !request.is_empty() => {
                Box::pin(cluster.serve_member(Some(from), request))
            }
            _ => Box::pin(async { Vec::new() }),
        }
    }

    fn join(&self, _who: Identity, _address: IpAddr, _request: Vec<u8>) -> BoxFuture<Vec<u8>> {
        let refused = JoinAnswer::from(Joining::Refused(Error::IsWitness.into()));
        Box::pin(async move { refused.encode_to_vec() })
    }
}

impl DiskVersions for WitnessHandler {
    fn version(&self) -> u64 {
        self.cluster.get().map_or(0, |cluster| cluster.version())
    }

    fn standing(&self) -> Vec<u8> {
        self.own_standing().unwrap_or_default().encode_to_vec()
    }

    fn observe(&self, _member: u64, _standing: &[u8]) -> bool {
        true
    }
}

impl Outbound for WitnessHandler {
    fn address_of(&self, _member: u64, known: &str) -> String {
        known.to_owned()
    }

    fn hello(&self) -> Option<Vec<u8>> {
        // The disk version is unknown until the store is open.
        self.cluster.get().map(|_cluster| Inbound::hello(self))
    }

    fn check_hello(&self, member: u64, hello: &[u8], _since: Began) -> Result<bool, LinkError> {
        let hello = self.read(member, hello).ok_or(LinkError::NotReceived)?;
        self.fencing.hear(member, &hello)?;
        Ok(hello.standing.is_some())
    }
}

/// The keepalive interval and timeout.
const SECOND: Duration = Duration::from_secs(1);

/// Sends keepalives to the HSMs. They then detect a rolled-back or cloned witness before its vote is needed, and the
/// witness learns that it is fenced.
pub(crate) async fn send_keepalives(handler: Arc<WitnessHandler>, transport: Arc<dyn Transport>) {
    loop {
        for (node, member) in handler.hsms() {
            let keepalive = transport.call(node, &member, Vec::new(), SECOND);
            // Only the hello and the version update that precede the request matter.
            tokio::spawn(async move { drop(keepalive.await) });
        }
        tokio::time::sleep(SECOND).await;
    }
}

impl Discovering for WitnessHandler {
    fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    fn hsms(&self) -> Vec<(u64, Endpoint)> {
        let members = self.members();
        if members.is_empty() {
            let initial = self.seat.members.iter().filter(|one| one.node != self.seat.node);
            let place = |one: &SeatedMember| {
                let identity = one.identity.as_slice().try_into().ok()?;
                Some((one.node, Endpoint { address: one.peer_address.clone(), identity }))
            };
            return initial.filter_map(place).collect();
        }
        let hsms = members.into_iter().map(|one| (one.node, one.member));
        let hsms = hsms.filter(|(_, member)| !member.witness);
        hsms.map(|(node, Member { address, identity, .. })| (node, Endpoint { address, identity }))
            .collect()
    }
}
