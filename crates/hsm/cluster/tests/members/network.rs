//! An in-memory network with one-way partitions, latency and limited bandwidth.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use casemate_cluster::runtime::Scheduler as _;
use casemate_cluster::{BoxFuture, Cluster, Member, Transport, TransportError};

use crate::members::time::simulation;

#[derive(Default)]
pub(crate) struct Wires {
    members: BTreeMap<u64, Weak<Cluster>>,
    /// Blocked links, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    shape: Shape,
    /// When each member's uplink has sent all packets that are queued.
    busy_until: BTreeMap<u64, Duration>,
    bytes_sent: usize,
    /// The sender of each message that was refused.
    refused: Vec<u64>,
}

/// The speed of every link.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) round_trip: Duration,
    /// The inverse bandwidth of a member's uplink, which all its messages share.
    pub(crate) per_byte: Duration,
}

/// Concurrent messages are interleaved in units of this size.
const BURST_BYTES: usize = 16 << 10;

#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<Wires>>);

impl Network {
    pub(crate) fn connect(&self, node: u64, cluster: &Arc<Cluster>) {
        self.0.lock().unwrap().members.insert(node, Arc::downgrade(cluster));
    }

    pub(crate) fn disconnect(&self, node: u64) {
        self.0.lock().unwrap().members.remove(&node);
    }

    /// Blocks a link in one direction.
    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.0.lock().unwrap().cut.insert((from, to));
    }

    /// Partitions a member from members 1 to `of`, in both directions.
    pub(crate) fn isolate(&self, node: u64, of: u64) {
        for other in (1..=of).filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    pub(crate) fn heal(&self) {
        self.0.lock().unwrap().cut.clear();
    }

    pub(crate) fn wire(&self, from: u64) -> Arc<dyn Transport> {
        Arc::new(Wire { from, network: self.clone() })
    }

    pub(crate) fn shape(&self, shape: Shape) {
        self.0.lock().unwrap().shape = shape;
    }

    pub(crate) fn bytes_sent(&self) -> usize {
        self.0.lock().unwrap().bytes_sent
    }

    /// How many of a member's messages were refused.
    pub(crate) fn refusals_of(&self, node: u64) -> usize {
        self.0.lock().unwrap().refused.iter().filter(|from| **from == node).count()
    }

    /// Takes as long as a message needs to arrive.
    async fn transmit(&self, from: u64, message: &[u8]) {
        let shape = self.0.lock().unwrap().shape;
        for burst in message.chunks(BURST_BYTES) {
            let wait = {
                let (mut wires, now) = (self.0.lock().unwrap(), simulation().time());
                wires.bytes_sent += burst.len();
                let busy_until = wires.busy_until.entry(from).or_default();
                *busy_until =
                    now.max(*busy_until) + shape.per_byte * u32::try_from(burst.len()).unwrap();
                *busy_until - now
            };
            simulation().sleep(wait).await;
        }
        simulation().sleep(shape.round_trip / 2).await;
    }

    fn passes(&self, from: u64, to: u64) -> bool {
        !self.0.lock().unwrap().cut.contains(&(from, to))
    }

    fn member(&self, node: u64) -> Option<Arc<Cluster>> {
        self.0.lock().unwrap().members.get(&node).and_then(Weak::upgrade)
    }
}

/// One member's transport.
struct Wire {
    from: u64,
    network: Network,
}

impl Transport for Wire {
    fn call(
        &self,
        to: u64,
        _member: &Member,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<Result<Vec<u8>, TransportError>> {
        let (network, from) = (self.network.clone(), self.from);
        let (sender, reply) = tokio::sync::oneshot::channel();
        // As on a socket, a message travels on after its sender has stopped waiting.
        let deliver = async move {
            network.transmit(from, &request).await;
            if !network.passes(from, to) {
                return simulation().sleep(within).await;
            }
            let served = network.member(to).map(|member| member.serve_member(Some(from), request));
            let Some(served) = served else { return };
            let reply = served.await;
            if String::from_utf8_lossy(&reply).contains("Unable") {
                network.0.lock().unwrap().refused.push(from);
            }
            network.transmit(to, &reply).await;
            if !network.passes(to, from) {
                return simulation().sleep(within).await;
            }
            drop(sender.send(reply));
        };
        simulation().spawn(simulation().group(), Box::pin(deliver));
        let timeout = simulation().sleep(within);
        Box::pin(async move {
            let reply = tokio::select! {
                biased;
                reply = reply => reply.ok(),
                () = timeout => None,
            };
            reply.ok_or_else(|| TransportError(format!("{from} does not reach {to}")))
        })
    }
}
