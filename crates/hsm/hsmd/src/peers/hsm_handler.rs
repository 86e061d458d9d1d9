//! An HSM's peer handler: checks the hellos of the members that [`HsmPeers`] admits, serves their requests, and handles
//! join requests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use casemate_cluster::daemon::{FenceReason, HsmPeers, Peers as _};
use casemate_cluster::{Cluster, Member, Transport, TransportError};
use casemate_hsm::{Notice, Reader};
use casemate_protocol::Error;
use casemate_protocol::messages::{
    JoinAnswer, JoinRequest, Joining, PeerHello, Standing, WitnessHeard,
};
use prost::Message as _;

use super::history::{HelloError, PeerHistory, own_clock};
use super::link::{Endpoint, LinkError, Links, Outbound};
use super::{
    Began, BoxFuture, DiskVersions, Identity, Inbound, Peer, Refusal, clocks, write_check,
};
use crate::clock::Clock;

/// The hello's version, which never changes. Additions go into fields that older versions ignore, and wait for the
/// cluster's feature level.
pub(super) const PROTOCOL: u32 = 1;
/// How long the witness is held off when it connects before any other HSM: see [`HsmHandler::is_too_early_for`].
const WITNESS_HOLD_OFF: Duration = Duration::from_secs(1);
/// The length of a process ID.
pub(super) const START_BYTES: usize = 16;

pub(crate) struct HsmHandler {
    reader: Reader,
    clock: Arc<Clock>,
    node: u64,
    cluster: OnceLock<Arc<Cluster>>,
    /// A random ID of this process.
    start: [u8; START_BYTES],
    history: Arc<PeerHistory>,
    peers: Arc<HsmPeers>,
    state: Mutex<PeerState>,
}

/// Transient state about peers.
#[derive(Default)]
struct PeerState {
    /// Each member's self-reported address, and the recorded address that it overrides.
    addresses: BTreeMap<u64, (String, Option<String>)>,
    /// Since when the witness has been held off.
    witness_waits: Option<Began>,
}

impl HsmHandler {
    /// Requests are served only after [`Self::open`].
    pub(crate) fn new(reader: Reader, clock: Arc<Clock>, node: u64, history: PeerHistory) -> Self {
        let mut start = [0; START_BYTES];
        casemate_crypto::random::fill(&mut start);
        let (cluster, state, history) = (OnceLock::new(), Mutex::default(), Arc::new(history));
        let stored = Arc::clone(&history);
        let peers = Arc::new(HsmPeers::new(node, reader.clone(), move || stored.members()));
        Self { reader, clock, node, cluster, start, history, peers, state }
    }

    pub(crate) const fn peers(&self) -> &Arc<HsmPeers> {
        &self.peers
    }

    pub(super) const fn node(&self) -> u64 {
        self.node
    }

    pub(super) const fn clock(&self) -> &Arc<Clock> {
        &self.clock
    }

    /// Starts serving requests.
    pub(crate) fn open(&self, cluster: Arc<Cluster>) {
        self.peers.open(&cluster);
        let _first = self.cluster.set(cluster).is_ok();
    }

    fn state(&self) -> MutexGuard<'_, PeerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This HSM's process ID and disk version, or `None` until the store is open.
    fn own_standing(&self) -> Option<Standing> {
        let version = self.cluster.get()?.version();
        let peer_address = self.reader.this().peer_address.clone();
        Some(Standing { start: self.start.to_vec(), version, peer_address })
    }

    fn own_hello(&self) -> PeerHello {
        let hello = self.reader.hello([0; 32]);
        let (cluster, incarnation) = (hello.cluster, hello.incarnation);
        let standing = self.own_standing();
        let heard = |node| WitnessHeard { node, version: self.history.version(node) };
        let witness = self.witness().map(heard);
        PeerHello {
            protocol: PROTOCOL,
            cluster,
            incarnation,
            node: self.node,
            standing,
            kept_out: 0,
            witness,
        }
    }

    fn witness(&self) -> Option<u64> {
        let members = self.peers.known_members();
        members.iter().find(|member| member.witness).map(|member| member.node)
    }

    /// Records the witness's disk version as relayed by an HSM. Relayed versions of HSMs are ignored, so that one HSM
    /// cannot fence another.
    fn record_witness_version(&self, from: u64, hello: &PeerHello) {
        let Some(witness) = self.witness().filter(|witness| *witness != from) else { return };
        if let Some(heard) = hello.witness.as_ref().filter(|heard| heard.node == witness) {
            self.history.record_relayed(witness, heard.version);
        }
    }

    /// Whether to hold off the witness briefly, until another HSM can relay its version. This HSM may have been down,
    /// and a rolled-back witness would then elect it without the latest writes.
    fn is_too_early_for(&self, member: u64) -> bool {
        if self.witness() != Some(member) {
            return false;
        }
        let hsms: Vec<u64> = self.peers.hsms().into_iter().map(|(node, _)| node).collect();
        if hsms.is_empty() || self.history.hears_one_of(&hsms) {
            return false;
        }
        self.state().witness_waits.get_or_insert_with(Began::now).elapsed() < WITNESS_HOLD_OFF
    }

    /// Checks that a hello is from this member of this cluster.
    fn check(&self, member: u64, hello: &PeerHello) -> Result<(), Refusal> {
        let own = self.own_hello();
        let unfit = |cause: &str| Err(Refusal::Unfit(cause.to_owned()));
        if hello.cluster != own.cluster {
            return unfit("it belongs to another cluster");
        }
        if hello.incarnation != own.incarnation {
            return unfit("it belongs to another incarnation of the cluster");
        }
        if hello.protocol != PROTOCOL || hello.node != member {
            return unfit("its hello message is invalid");
        }
        Ok(())
    }

    /// Checks a hello against the member's history, for a connection opened at `since`. Returns its process ID, or
    /// `None` if an older daemon sent none or the member is only discovered.
    fn compare(
        &self,
        member: u64,
        hello: &PeerHello,
        since: Began,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let Some(standing) = &hello.standing else { return Ok(None) };
        // No history is kept for it, so that a false report cannot get a real member fenced.
        if self.peers.is_only_discovered(member) {
            return Ok(None);
        }
        if self.is_too_early_for(member) {
            return Err(Refusal::Unclear);
        }
        if standing.start.len() != START_BYTES {
            return Err(Refusal::Unfit("its hello message is invalid".to_owned()));
        }
        // Before this member counts as heard, because the witness may connect at the same moment.
        self.record_witness_version(member, hello);
        self.history.greet(member, standing, since).map_err(|error| match error {
            HelloError::FenceReason(fault) => Refusal::Fenced(fault),
            HelloError::Unclear => Refusal::Unclear,
        })?;
        if self.witness() != Some(member) {
            self.state().witness_waits = None;
        }
        self.record_address(member, &standing.peer_address);
        Ok(Some(standing.start.clone()))
    }

    fn record_address(&self, member: u64, address: &str) {
        if casemate_hsm::is_valid_address(address) {
            let mut heard = self.state();
            if heard.addresses.get(&member).is_none_or(|(known, _)| known != address) {
                heard.addresses.insert(member, (address.to_owned(), None));
            }
        }
    }

    /// The fenced members, for the status.
    pub(super) fn kept_out(&self) -> Vec<(u64, &'static str)> {
        let others = self.history.faults().into_iter().map(|(node, fault)| (node, fault.advice()));
        let own = self.peers.fencing().any().map(|fault| (self.node, fault.advice()));
        others.chain(own).collect()
    }

    /// See [`PeerHistory::compare_clocks`].
    pub(super) fn compare_clocks(&self, found: &[(u64, i64)]) -> Vec<(u64, i64)> {
        self.history.compare_clocks(found, own_clock())
    }

    /// Saves the peer history.
    pub(crate) fn save_history(&self) {
        if let Err(error) = self.history.store(&self.reader) {
            tracing::debug!(%error, "failed to save the peer history; will retry");
        }
    }
}

impl Inbound for HsmHandler {
    fn hello(&self) -> Vec<u8> {
        self.own_hello().encode_to_vec()
    }

    fn receive(&self, who: &Identity, hello: &[u8], since: Began) -> Result<Peer, Refusal> {
        let number = self.peers.admit(who)?;
        let hello = PeerHello::decode(hello)
            .map_err(|_error| Refusal::Unfit("its hello message is invalid".to_owned()))?;
        self.check(number, &hello)?;
        if number == self.node {
            return Err(Refusal::Fenced(FenceReason::Cloned));
        }
        let start = self.compare(number, &hello, since)?;
        Ok(Peer { number, who: *who, start })
    }

    fn refuse(&self, refusal: &Refusal) -> Vec<u8> {
        let hello = |kept_out| PeerHello { kept_out, ..self.own_hello() }.encode_to_vec();
        refusal.verdict().map(hello).unwrap_or_default()
    }

    fn is_admitted(&self, peer: &Peer) -> bool {
        let member = self.peers.is_admitted(peer.number, &peer.who);
        let current = |start: &Vec<u8>| self.history.hear(peer.number, start);
        member && peer.start.as_ref().is_none_or(current)
    }

    fn serve(&self, from: u64, request: Vec<u8>) -> BoxFuture<Vec<u8>> {
        if let Some(time) = clocks::answer(&request) {
            return Box::pin(async { time });
        }
        if let Some(reply) = write_check::answer(&request, self.cluster.get()) {
            return Box::pin(async { reply });
        }
        self.peers.serve(from, request)
    }

    fn join(&self, who: Identity, from: IpAddr, request: Vec<u8>) -> BoxFuture<Vec<u8>> {
        // The requester has copied a member's keys, perhaps before the cluster was activated.
        let member = self.peers.member(&who);
        if member.is_some_and(|node| node == self.node || self.history.has_met(node)) {
            tracing::warn!("rejected a join request that uses the keys of an existing member");
            let refused = JoinAnswer::from(Joining::Refused(Error::HsmKnown.into()));
            return Box::pin(async move { refused.encode_to_vec() });
        }
        let (reader, cluster) = (self.reader.clone(), self.cluster.get().cloned());
        let now = self.clock.now();
        Box::pin(async move {
            let Ok(request) = JoinRequest::decode(request.as_slice()) else { return Vec::new() };
            let (address, zone) = (request.peer_address.clone(), request.zone.clone());
            let considered = reader.consider(request, (&who, from), now);
            if let (Some(proposal), Some(cluster)) = (considered.proposal, cluster) {
                // The requester polls, and is then answered from the updated state.
                cluster.propose(proposal.entry, Box::new(|_committed| ()));
            }
            match considered.notice {
                Some(Notice::Waits) => tracing::warn!(
                    address,
                    zone,
                    "an HSM asks to join: approve it with `casemate cluster add-hsm --hsm ID --customer-key FILE --customer-cert FILE`"
                ),
                Some(Notice::EvidenceRefused) if !considered.answer.cause.is_empty() => {
                    let cause = &considered.answer.cause;
                    tracing::warn!(
                        address,
                        zone,
                        cause,
                        "rejected a join request: host not accepted"
                    );
                }
                Some(Notice::EvidenceRefused) => {
                    tracing::warn!(
                        address,
                        zone,
                        "rejected a join request: TPM attestation failed"
                    );
                }
                None => {}
            }
            considered.answer.encode_to_vec()
        })
    }
}

impl DiskVersions for HsmHandler {
    fn version(&self) -> u64 {
        self.cluster.get().map_or(0, |cluster| cluster.version())
    }

    fn standing(&self) -> Vec<u8> {
        self.own_standing().unwrap_or_default().encode_to_vec()
    }

    fn observe(&self, member: u64, standing: &[u8]) -> bool {
        let observe = |standing| self.history.observe(member, &standing);
        self.peers.is_only_discovered(member) || Standing::decode(standing).is_ok_and(observe)
    }
}

impl Outbound for HsmHandler {
    /// Prefers the self-reported address until the recorded one changes.
    fn address_of(&self, member: u64, known: &str) -> String {
        let mut heard = self.state();
        let Some((address, instead)) = heard.addresses.get_mut(&member) else {
            return known.to_owned();
        };
        if instead.get_or_insert_with(|| known.to_owned()) == known {
            return address.clone();
        }
        heard.addresses.remove(&member);
        known.to_owned()
    }

    fn hello(&self) -> Option<Vec<u8>> {
        // The disk version is unknown until the store is open.
        self.cluster.get().map(|_cluster| Inbound::hello(self))
    }

    fn check_hello(&self, member: u64, hello: &[u8], since: Began) -> Result<bool, LinkError> {
        let hello = PeerHello::decode(hello).map_err(|_error| LinkError::NotReceived)?;
        self.check(member, &hello).map_err(|_refusal| LinkError::NotReceived)?;
        self.peers.fencing().hear(member, hello.kept_out).map_err(LinkError::Fenced)?;
        let start = self.compare(member, &hello, since).map_err(|refusal| match refusal {
            Refusal::Fenced(fault) => LinkError::PeerFenced(fault),
            Refusal::Unclear => LinkError::Unclear,
            Refusal::UnknownPeer | Refusal::Unfit(_) => LinkError::NotReceived,
        })?;
        Ok(start.is_some())
    }
}

/// Raft's transport over the peer links.
pub(crate) struct PeerTransport<G>(pub(crate) Arc<Links<G>>);

impl<G: Outbound> Transport for PeerTransport<G> {
    fn call(
        &self,
        to: u64,
        member: &Member,
        request: Vec<u8>,
        within: Duration,
    ) -> casemate_cluster::BoxFuture<Result<Vec<u8>, TransportError>> {
        let links = Arc::clone(&self.0);
        let address = links.greeting().address_of(to, &member.address);
        let place = Endpoint { address, identity: member.identity };
        Box::pin(async move {
            let reply = links.call(to, place, request, within).await;
            reply.map_err(|error| TransportError(error.to_string()))
        })
    }
}
