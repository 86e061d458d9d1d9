//! The witness's peer handler: checks the hellos of the members that [`WitnessPeers`] admits, and serves their requests.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use casemate_cluster::Cluster;
use casemate_cluster::daemon::{Peers as _, WitnessPeers};
use casemate_protocol::Error;
use casemate_protocol::messages::{JoinAnswer, Joining, PeerHello, Seat, Standing};
use prost::Message as _;

use super::hsm_handler::{PROTOCOL, START_BYTES};
use super::link::{LinkError, Outbound};
use super::{Began, BoxFuture, DiskVersions, Identity, Inbound, Peer, Refusal, write_check};

pub(crate) struct WitnessHandler {
    seat: Seat,
    cluster: OnceLock<Arc<Cluster>>,
    /// A random ID of this process.
    start: [u8; START_BYTES],
    /// Its peer address.
    address: String,
    peers: Arc<WitnessPeers>,
}

impl WitnessHandler {
    /// Requests are served only after [`Self::open`].
    pub(crate) fn new(seat: Seat, address: String) -> Self {
        let mut start = [0; START_BYTES];
        casemate_crypto::random::fill(&mut start);
        let peers = Arc::new(WitnessPeers::new(seat.clone()));
        Self { seat, cluster: OnceLock::new(), start, address, peers }
    }

    pub(crate) const fn peers(&self) -> &Arc<WitnessPeers> {
        &self.peers
    }

    /// Starts serving requests.
    pub(crate) fn open(&self, cluster: Arc<Cluster>) {
        self.peers.open(&cluster);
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
        let number = self.peers.admit(who)?;
        let unfit = || Refusal::Unfit("it belongs to another cluster or incarnation".to_owned());
        let start = self.read(number, hello).ok_or_else(unfit)?.standing.map(|it| it.start);
        Ok(Peer { number, who: *who, start })
    }

    fn refuse(&self, _refusal: &Refusal) -> Vec<u8> {
        Vec::new()
    }

    fn is_admitted(&self, peer: &Peer) -> bool {
        self.peers.is_admitted(peer.number, &peer.who)
    }

    fn serve(&self, from: u64, request: Vec<u8>) -> BoxFuture<Vec<u8>> {
        if let Some(reply) = write_check::answer(&request, self.cluster.get()) {
            return Box::pin(async { reply });
        }
        self.peers.serve(from, request)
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
        self.peers.fencing().hear(member, hello.kept_out).map_err(LinkError::Fenced)?;
        Ok(hello.standing.is_some())
    }
}
