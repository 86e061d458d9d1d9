//! The simulation's stand-in for the peer port. The daemon's rules ([`Peers`]) decide whom a member serves.
//!
//! There are no connections, so each message carries what TLS and the hellos would establish:
//!
//! ```text
//! request: the sender's identity ‖ payload
//! reply:   the verdict on the sender (u32) ‖ payload, or nothing for an unknown sender
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::daemon::{Identity, Peers, discover_members};
use casemate_cluster::runtime::{Scheduler as _, since_boot};
use casemate_cluster::testing::told_term;
use casemate_cluster::{BoxFuture, Cluster, Member, Transport, TransportError};
use casemate_crypto::{Secret, digest, ec};
use casemate_hsm::Secrets;
use tokio::sync::oneshot;

use crate::machine::Machine;
use crate::network::PEERS;
use crate::world::World;

/// How long a peer that owes a reply may stay silent and still count as reachable.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);
/// The verdict on an admitted sender.
const ADMITTED: u32 = 0;

/// Returns the identity of a private key (PKCS#8).
pub(crate) fn identity(key: &Secret) -> Result<Identity, casemate_crypto::Error> {
    let key = ec::PrivateKey::from_pkcs8(key.expose())?;
    Ok(digest::sha256(&[&key.public_key()?.to_spki()?]))
}

/// One process's links to its peers. Clones share their state.
#[derive(Clone)]
pub(crate) struct Links {
    identity: Identity,
    peers: Arc<dyn Peers>,
    network: Arc<dyn Transport>,
    /// When each peer that has not replied counts as unreachable, by [`since_boot`].
    away_from: Arc<Mutex<BTreeMap<u64, Duration>>>,
}

impl Links {
    /// Returns `None`, and records a violation, if the identity key is unreadable.
    pub(crate) fn new(
        world: &World,
        node: u64,
        key: &Secret,
        peers: Arc<impl Peers>,
    ) -> Option<Self> {
        let unreadable = |error| world.violated(format!("hsm {node} has no identity: {error}"));
        let (identity, network) =
            (identity(key).map_err(unreadable).ok()?, world.network.transport(node));
        Some(Self { identity, peers, network, away_from: Arc::default() })
    }

    /// Like [`Self::new`], with the key that a machine stores.
    pub(crate) fn of_hsm(
        world: &World,
        node: u64,
        machine: &Machine,
        peers: Arc<impl Peers>,
    ) -> Option<Self> {
        let unreadable = |error| world.violated(format!("hsm {node} has no secrets: {error}"));
        let secrets = Secrets::import(machine.secrets().expose()).map_err(unreadable).ok()?;
        Self::new(world, node, secrets.identity(), peers)
    }

    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.clone())
    }

    fn away_from(&self) -> MutexGuard<'_, BTreeMap<u64, Duration>> {
        self.away_from.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the members that the last attempt failed to reach.
    pub(crate) fn away(&self) -> Vec<u64> {
        let (now, all) = (since_boot(), self.away_from());
        all.iter().filter(|(_, from)| **from <= now).map(|(node, _)| *node).collect()
    }

    /// Serves the peer port, and starts discovery.
    pub(crate) fn serve(&self, world: &World, node: u64, cluster: &Arc<Cluster>) {
        self.peers.open(cluster);
        cluster.spawn(discover_members(Arc::clone(&self.peers), self.transport()));
        let (simulation, invariants) = (world.simulation.clone(), world.invariants.clone());
        let peers = Arc::clone(&self.peers);
        let serve = move |from, request: Vec<u8>| -> BoxFuture<Vec<u8>> {
            let (peers, invariants) = (Arc::clone(&peers), invariants.clone());
            let (sender, reply) = oneshot::channel();
            // As a task of the member, so that a stopped process does not answer.
            let answer = async move {
                let Some((verdict, reply)) = answer(peers.as_ref(), from, &request).await else {
                    return;
                };
                invariants.record_term(node, told_term(&reply).unwrap_or(0));
                // The network may have given up.
                let _delivered = sender.send([&verdict.to_be_bytes()[..], &reply].concat()).is_ok();
            };
            simulation.spawn(node, Box::pin(answer));
            Box::pin(async move { reply.await.unwrap_or_default() })
        };
        world.network.serve((node, PEERS), Some(Arc::new(serve)));
    }

    /// Records a reply's verdict, and returns its payload.
    fn read(&self, to: u64, reply: &[u8]) -> Result<Vec<u8>, TransportError> {
        let rejected = || TransportError(format!("hsm {to} rejects this member"));
        let (verdict, payload) = reply.split_first_chunk().ok_or_else(rejected)?;
        self.peers.fencing().hear(to, u32::from_be_bytes(*verdict)).map_err(|_fault| rejected())?;
        Ok(payload.to_vec())
    }
}

/// Returns the verdict on a request's sender and the reply, or `None` if the sender is told nothing.
async fn answer(peers: &dyn Peers, from: u64, request: &[u8]) -> Option<(u32, Vec<u8>)> {
    let (who, request) = request.split_first_chunk()?;
    // The daemon then closes the connection, and the sender opens another.
    if !peers.is_admitted(from, who) {
        return Some((peers.admit(who).err()?.verdict()?, Vec::new()));
    }
    Some((ADMITTED, peers.serve(from, request.to_vec()).await))
}

impl Transport for Links {
    fn call(
        &self,
        to: u64,
        member: &Member,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        self.away_from().entry(to).or_insert_with(|| since_boot() + LINK_TIMEOUT);
        let request = [&self.identity[..], &request].concat();
        let (links, asked) = (self.clone(), self.network.call(to, member, request, within));
        Box::pin(async move {
            let reply = asked.await.and_then(|reply| links.read(to, &reply));
            if reply.is_ok() {
                links.away_from().remove(&to);
            } else {
                links.away_from().insert(to, Duration::ZERO);
            }
            reply
        })
    }
}
