//! A network that delays, loses, duplicates and reorders messages, with one-way partitions.
//!
//! A message in transit survives its sender's crash, and is lost if its receiver has crashed or restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::runtime::Scheduler as _;
use casemate_cluster::{BoxFuture, Member, Transport, TransportError};
use tokio::sync::oneshot;

use crate::random::Random;
use crate::scheduler::{Simulation, WORLD};

/// The peer port.
pub const PEERS: u16 = 2224;
/// The client port.
pub const APPLICATIONS: u16 = 2223;

/// The hosts that are not members.
pub const OUTSIDERS: Range<u64> = 1_000..1_008;
/// The operator's host.
pub const OPERATOR: u64 = OUTSIDERS.start;
/// The backup client's host.
pub const KEEPER: u64 = OUTSIDERS.start + 1;
/// The first application's host. The others follow it.
pub const FIRST_APPLICATION: u64 = OUTSIDERS.start + 2;

/// The quality of all links.
#[derive(Clone, Copy, Debug)]
pub struct LinkConditions {
    /// The range of a message's delay.
    pub delay_us: (u64, u64),
    /// Messages lost per thousand.
    pub lost_per_mille: u64,
    /// Requests duplicated per thousand.
    pub repeated_per_mille: u64,
}

impl Default for LinkConditions {
    fn default() -> Self {
        Self { delay_us: (100, 1_500), lost_per_mille: 0, repeated_per_mille: 0 }
    }
}

/// A handler that takes the sender and the request.
pub type Server = Arc<dyn Fn(u64, Vec<u8>) -> BoxFuture<Vec<u8>> + Send + Sync>;

/// Message counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages sent.
    pub sent: u64,
    /// Messages lost by chance, to a partition, or with their receiver.
    pub lost: u64,
    /// Requests duplicated.
    pub repeated: u64,
}

struct State {
    random: Random,
    conditions: LinkConditions,
    /// Blocked links, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    servers: BTreeMap<(u64, u16), Server>,
    counts: Counts,
}

/// The network. Clones share their state.
#[derive(Clone)]
pub struct Network {
    simulation: Simulation,
    state: Arc<Mutex<State>>,
}

impl Network {
    /// Creates an empty network.
    #[must_use]
    pub fn new(simulation: &Simulation, random: &mut Random) -> Self {
        let state = State {
            random: random.split(),
            conditions: LinkConditions::default(),
            cut: BTreeSet::new(),
            servers: BTreeMap::new(),
            counts: Counts::default(),
        };
        Self { simulation: simulation.clone(), state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the quality of all links.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.state().conditions = conditions;
    }

    /// Blocks a link in one direction.
    pub fn cut(&self, from: u64, to: u64) {
        self.state().cut.insert((from, to));
    }

    /// Unblocks all links.
    pub fn heal(&self) {
        self.state().cut.clear();
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Sets or removes an address's handler.
    pub fn serve(&self, at: (u64, u16), server: Option<Server>) {
        // Drop the old handler outside the lock, because its destructor may use the network.
        let _before = {
            let mut state = self.state();
            match server {
                Some(server) => state.servers.insert(at, server),
                None => state.servers.remove(&at),
            }
        };
    }

    /// The transport of one HSM.
    #[must_use]
    pub fn transport(&self, from: u64) -> Arc<dyn Transport> {
        Arc::new(Wire { from, network: self.clone() })
    }

    /// Sends a request and returns the reply. Only peer requests are duplicated: client connections are ordered
    /// streams, and clients retry by themselves.
    ///
    /// # Errors
    /// [`TransportError`] if either message is lost, or nothing listens.
    pub async fn ask(
        &self,
        from: u64,
        to: (u64, u16),
        request: Vec<u8>,
        within: Duration,
    ) -> Result<Vec<u8>, TransportError> {
        let (sender, receiver) = oneshot::channel();
        let sender = Arc::new(Mutex::new(Some(sender)));
        let again = {
            let mut state = self.state();
            let per_mille = state.conditions.repeated_per_mille;
            let again = state.random.chance(per_mille) && to.1 == PEERS;
            state.counts.repeated += u64::from(again);
            again
        };
        for _ in 0..=usize::from(again) {
            let (network, sender) = (self.clone(), Arc::clone(&sender));
            let request = request.clone();
            let journey = async move {
                let reply = match network.journey(from, to, request).await {
                    Journey::Back(reply) => reply,
                    Journey::Refused => return,
                    Journey::Lost => return network.simulation.sleep(within).await,
                };
                let sender = sender.lock().unwrap_or_else(PoisonError::into_inner).take();
                if let Some(sender) = sender {
                    // The caller may have timed out.
                    let _delivered = sender.send(reply).is_ok();
                }
            };
            self.simulation.spawn(WORLD, Box::pin(journey));
        }
        drop(sender);
        let lost = || TransportError(format!("{from} does not reach {}", to.0));
        let late = self.simulation.sleep(within);
        tokio::select! {
            biased;
            reply = receiver => match reply {
                Ok(reply) => Ok(reply),
                Err(_refused) => Err(lost()),
            },
            () = late => Err(lost()),
        }
    }

    async fn journey(&self, from: u64, to: (u64, u16), request: Vec<u8>) -> Journey {
        if !self.arrives(from, to.0).await {
            return Journey::Lost;
        }
        let Some(server) = self.state().servers.get(&to).cloned() else { return Journey::Refused };
        let reply = server(from, request).await;
        let same = self.state().servers.get(&to).is_some_and(|now| Arc::ptr_eq(now, &server));
        if !same {
            self.state().counts.lost += 1;
            return Journey::Refused;
        }
        if self.arrives(to.0, from).await { Journey::Back(reply) } else { Journey::Lost }
    }

    /// Delays a message, and returns whether it arrives.
    async fn arrives(&self, from: u64, to: u64) -> bool {
        let (time, lost) = {
            let mut state = self.state();
            let conditions = state.conditions;
            state.counts.sent += 1;
            let (least, most) = conditions.delay_us;
            (state.random.between(least, most), state.random.chance(conditions.lost_per_mille))
        };
        self.simulation.sleep(Duration::from_micros(time)).await;
        let mut state = self.state();
        let lost = lost || state.cut.contains(&(from, to));
        state.counts.lost += u64::from(lost);
        !lost
    }
}

/// A request's outcome.
enum Journey {
    Back(Vec<u8>),
    /// The sender only sees a timeout.
    Lost,
    /// The sender sees a refused or reset connection at once.
    Refused,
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
        let (from, network) = (self.from, self.network.clone());
        Box::pin(async move { network.ask(from, (to, PEERS), request, within).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meet(seed: u64, act: impl FnOnce(&Network)) -> (Vec<u8>, Counts) {
        let mut random = Random::new(seed);
        let simulation = Simulation::new(&mut random);
        let network = Network::new(&simulation, &mut random);
        let heard = Arc::new(Mutex::new(Vec::new()));
        let listening = Arc::clone(&heard);
        let echo: Server = Arc::new(move |_from, request: Vec<u8>| {
            listening.lock().unwrap().extend(request);
            Box::pin(async { b"heard".to_vec() })
        });
        network.serve((2, PEERS), Some(echo));
        act(&network);
        for number in 0..40_u8 {
            let network = network.clone();
            let ask = async move {
                let _reply =
                    network.ask(1, (2, PEERS), vec![number], Duration::from_secs(1)).await.is_ok();
            };
            simulation.spawn(WORLD, Box::pin(ask));
        }
        simulation.run_until(|| simulation.time() > Duration::from_secs(2));
        let heard = heard.lock().unwrap().clone();
        (heard, network.counts())
    }

    #[test]
    fn the_seed_determines_how_messages_are_reordered() {
        let (heard, counts) = meet(1, |_| {});
        assert_eq!((counts.sent, counts.lost, counts.repeated), (80, 0, 0));
        let mut sorted = heard.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, (0..40).collect::<Vec<u8>>());
        assert_ne!(sorted, heard);
        assert_eq!(meet(1, |_| {}).0, heard);
        assert_ne!(meet(2, |_| {}).0, heard);
    }

    #[test]
    fn messages_are_lost_and_duplicated_as_configured() {
        let conditions = LinkConditions {
            lost_per_mille: 300,
            repeated_per_mille: 300,
            ..LinkConditions::default()
        };
        let (heard, counts) = meet(3, |network| network.set_conditions(conditions));
        assert!(counts.lost > 10 && counts.repeated > 5, "{counts:?}");
        let twice = (0..40).filter(|number| heard.iter().filter(|one| *one == number).count() == 2);
        assert!(twice.count() > 2, "{heard:?}");
    }

    #[test]
    fn a_link_that_is_cut_one_way_carries_the_other() {
        let (heard, counts) = meet(4, |network| network.cut(2, 1));
        assert_eq!((heard.len(), counts.lost), (40, 40));
        let (heard, counts) = meet(4, |network| network.cut(1, 2));
        assert_eq!((heard.len(), counts.lost), (0, 40));
        assert!(meet(4, |network| network.serve((2, PEERS), None)).0.is_empty());
    }
}
